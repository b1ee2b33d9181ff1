import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import org.apache.zookeeper.AddWatchMode;
import org.apache.zookeeper.WatchedEvent;
import org.apache.zookeeper.Watcher;
import org.apache.zookeeper.Watcher.Event.EventType;
import org.apache.zookeeper.Watcher.Event.KeeperState;
import org.apache.zookeeper.ZooKeeper;

/**
 * Counts the events below /events twice: with a plain persistent watcher, and with one wrapped in
 * ExactlyOnceWatcher. It sends no requests after it has set the watches.
 *
 * tests/suite/third_party/clients/proxies.rs starts it with a connect string. For each input line,
 * it prints four numbers: the calls and the distinct paths of each watcher, the plain one first.
 */
public class Listener implements Watcher {
    private final Set<String> paths = new HashSet<>();
    private int calls;

    @Override
    public synchronized void process(WatchedEvent event) {
        if (event.getType() != EventType.None) {
            calls++;
            paths.add(event.getPath());
        }
    }

    @Override
    public synchronized String toString() {
        return calls + " " + paths.size();
    }

    public static void main(String[] arguments) throws Exception {
        checkBreaksInsideATransaction();

        ZooKeeper client = new ZooKeeper(arguments[0], 60_000, event -> {});
        Listener plain = new Listener();
        Listener filtered = new Listener();
        client.addWatch("/events", plain, AddWatchMode.PERSISTENT_RECURSIVE);
        client.addWatch("/events", new ExactlyOnceWatcher(filtered), AddWatchMode.PERSISTENT_RECURSIVE);

        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        while (input.readLine() != null) {
            System.out.println(plain + " " + filtered);
        }
    }

    /** Simulates disconnects between two events of one zxid, which rarely happen for real. */
    private static void checkBreaksInsideATransaction() {
        List<Long> received = new ArrayList<>();
        Watcher watcher = new ExactlyOnceWatcher(event -> {
            if (event.getType() != EventType.None) {
                received.add(event.getZxid());
            }
        });

        for (long[] connection : new long[][] {{1, 2, 2}, {1, 2}, {-1, 1, 2, 2, 2, 3}, {3, 3, 4}, {5}}) {
            watcher.process(new WatchedEvent(EventType.None, KeeperState.SyncConnected, null));
            for (long zxid : connection) {
                watcher.process(new WatchedEvent(EventType.NodeDataChanged, KeeperState.SyncConnected, "/a", zxid));
            }
        }

        if (!received.equals(List.of(1L, 2L, 2L, -1L, 2L, 3L, 3L, 4L, 5L))) {
            throw new AssertionError(received);
        }
    }
}
