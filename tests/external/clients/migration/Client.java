import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.retry.RetryOneTime;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.Watcher;
import org.apache.zookeeper.ZooKeeper;

/**
 * A Curator client that stays connected through a migration from ZooKeeper.
 *
 * It holds a lock and an ephemeral znode, and prints `saw VERSION` when /signal changes and
 * `wrote VERSION` for each acknowledged write. Eight more sessions print the times of their writes.
 * tests/suite/third_party/migration/real_clients.rs starts it with a connect string.
 */
public class Client {
    public static void main(String[] servers) throws Exception {
        var curator = CuratorFrameworkFactory.builder().connectString(servers[0]).sessionTimeoutMs(60_000)
            .retryPolicy(new RetryOneTime(10))
            // Otherwise Curator replaces the connect string with the members of the old ensemble.
            .ensembleTracker(false).build();
        curator.start();
        curator.blockUntilConnected();
        new InterProcessMutex(curator, "/held/java-lock").acquire();
        curator.create().withMode(CreateMode.EPHEMERAL).forPath("/held/java");

        for (var name : "abcdefgh".split("")) {
            var session = new ZooKeeper(servers[0], 60_000, event -> {});
            new Thread(() -> printTimesOfWrites(name, session)).start();
        }

        var client = curator.getZookeeperClient().getZooKeeper();
        var hasFired = new AtomicBoolean(true);
        Watcher watcher = event -> hasFired.compareAndSet(false, event.getPath() != null);
        var needsWatch = false;
        while (true) {
            try {
                needsWatch |= hasFired.getAndSet(false);
                if (needsWatch) {
                    System.out.println("saw " + client.exists("/signal", watcher).getVersion());
                    needsWatch = false;
                }
                System.out.println("wrote " + client.setData("/java", null, -1).getVersion());
            } catch (KeeperException.ConnectionLossException unknownOutcome) {
                // Retry in the next iteration.
            }
            Thread.sleep(10);
        }
    }

    /**
     * Prints the time of each write, so that the test can measure pauses. Several sessions do this,
     * because a pause depends on the order in which a session has shuffled the servers.
     */
    private static void printTimesOfWrites(String name, ZooKeeper session) {
        while (true) {
            try {
                Thread.sleep(50);
                session.setData("/", null, -1);
                System.out.println(name + " " + System.nanoTime() / 1_000_000);
            } catch (KeeperException | InterruptedException unknownOutcome) {
                // The pause continues.
            }
        }
    }
}
