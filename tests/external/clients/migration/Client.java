import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.retry.RetryOneTime;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.Watcher;
import org.apache.zookeeper.ZooKeeper;

/** Holds a lock and an ephemeral znode, watches /signal, and prints each acknowledged write. */
public class Client {
    public static void main(String[] servers) throws Exception {
        var curator = CuratorFrameworkFactory.builder().connectString(servers[0]).sessionTimeoutMs(60_000)
            .retryPolicy(new RetryOneTime(10))
            // Otherwise Curator replaces the connect string by the members of the old ensemble.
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
                // The next round continues.
            }
            Thread.sleep(10);
        }
    }

    /** A pause depends on the order in which a session has shuffled the servers, so several measure it. */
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
