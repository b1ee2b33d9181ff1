import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.ArrayList;
import java.util.BitSet;
import java.util.List;
import org.apache.zookeeper.AddWatchMode;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.WatchedEvent;
import org.apache.zookeeper.Watcher;
import org.apache.zookeeper.Watcher.Event.EventType;
import org.apache.zookeeper.Watcher.Event.KeeperState;
import org.apache.zookeeper.ZooDefs.Ids;
import org.apache.zookeeper.ZooKeeper;

/**
 * Holds a lock and only listens to /jobs, whose children end in a hyphen and a number.
 *
 * tests/suite/third_party/clients/restarts.rs starts it with a connect string. For each input line,
 * it prints its state, the number of distinct events, and the repeats on each connection.
 */
public class JobWatcher implements Watcher {
    private final BitSet received = new BitSet();
    private final List<Integer> repeats = new ArrayList<>(List.of(0));
    private KeeperState state = KeeperState.SyncConnected;
    private int distinct;

    @Override
    public synchronized void process(WatchedEvent event) {
        if (event.getType() == EventType.None) {
            if (event.getState() == KeeperState.SyncConnected && state != KeeperState.SyncConnected) {
                repeats.add(0);
            }
            state = event.getState();
            return;
        }

        String path = event.getPath();
        int job = Integer.parseInt(path, path.lastIndexOf('-') + 1, path.length(), 10);
        int number = 2 * job + (event.getType() == EventType.NodeDeleted ? 1 : 0);
        if (received.get(number)) {
            int last = repeats.size() - 1;
            repeats.set(last, repeats.get(last) + 1);
        } else {
            received.set(number);
            distinct++;
        }
    }

    @Override
    public synchronized String toString() {
        return state + " " + distinct + " " + repeats;
    }

    public static void main(String[] arguments) throws Exception {
        ZooKeeper client = new ZooKeeper(arguments[0], 40_000, event -> {});
        client.create("/locks/holder-", null, Ids.OPEN_ACL_UNSAFE, CreateMode.EPHEMERAL_SEQUENTIAL);
        JobWatcher watcher = new JobWatcher();
        client.addWatch("/jobs", watcher, AddWatchMode.PERSISTENT_RECURSIVE);

        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        while (input.readLine() != null) {
            System.out.println(watcher);
        }
    }
}
