import java.util.LinkedHashMap;
import java.util.Map;
import org.apache.zookeeper.WatchedEvent;
import org.apache.zookeeper.Watcher;

/**
 * Passes each event of persistent watches to a listener exactly once. It needs the Java client 3.9.
 *
 * <pre>{@code
 * zooKeeper.addWatch("/jobs", new ExactlyOnceWatcher(listener), AddWatchMode.PERSISTENT_RECURSIVE);
 * }</pre>
 *
 * <p>After a reconnect, Corral sends the events that the client may lack, in their order and with their
 * zxids. This watcher drops those that it has passed on. Use a new one for a new session, and none for
 * one-shot watches, which never repeat an event. Events with the zxid -1 always pass: they are derived
 * from the tree after a migration or a very long absence, and may repeat an earlier event.
 */
public final class ExactlyOnceWatcher implements Watcher {
    private static final int ZNODES_MAX = 100_000;

    private final Watcher listener;
    /** Each znode has its own progress, because the events that a late login reveals are older than others. */
    private final Map<String, Progress> recent = new LinkedHashMap<>();
    /** The progress of the znodes that have left that map. */
    private long forgottenZxid = -1;
    private int connections;

    private static final class Progress {
        long zxid;
        /** Events with that zxid that the listener has received: a multi can cause several. */
        int passed;
        /** Events with that zxid that a connection has delivered, and the number of that connection. */
        int delivered, connection;
    }

    public ExactlyOnceWatcher(Watcher listener) {
        this.listener = listener;
    }

    /** The client calls this on one thread, and reports a new connection before its events. */
    @Override
    public void process(WatchedEvent event) {
        if (event.getType() == Event.EventType.None) {
            connections++;
        } else if (isRepeated(event.getPath(), event.getZxid())) {
            return;
        }
        listener.process(event);
    }

    private boolean isRepeated(String path, long zxid) {
        // The change is older than the history of the members, and the event was derived from the tree.
        if (zxid == WatchedEvent.NO_ZXID) {
            return false;
        }
        Progress progress = recent.get(path);
        if (progress == null ? zxid <= forgottenZxid : zxid < progress.zxid) {
            return true;
        }
        if (progress == null || zxid > progress.zxid) {
            progress = begin(path, zxid);
        }
        progress.delivered = progress.connection == connections ? progress.delivered + 1 : 1;
        progress.connection = connections;
        boolean isRepeated = progress.delivered <= progress.passed;
        progress.passed = Math.max(progress.passed, progress.delivered);
        return isRepeated;
    }

    private Progress begin(String path, long zxid) {
        Progress progress = new Progress();
        progress.zxid = zxid;
        recent.remove(path);
        recent.put(path, progress);
        String oldest = recent.keySet().iterator().next();
        if (recent.size() > ZNODES_MAX && recent.get(oldest).zxid < zxid) {
            forgottenZxid = Math.max(forgottenZxid, recent.remove(oldest).zxid);
        }
        return progress;
    }
}
