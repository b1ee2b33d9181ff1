import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.ZooDefs;
import org.apache.zookeeper.ZooKeeper;

/**
 * Keeps writing an ephemeral znode, and prints the time and version of each acknowledged write.
 *
 * release.py starts it with the connect string and the session timeout in seconds.
 */
public class Writer {
    public static void main(String[] arguments) throws Exception {
        // The client logs an address that does not resolve to standard output.
        var writes = System.out;
        System.setOut(System.err);

        var client = new ZooKeeper(arguments[0], Integer.parseInt(arguments[1]) * 1000, event -> {});
        String path = null;
        while (true) {
            try {
                if (path == null) {
                    path = client.create("/java", null, ZooDefs.Ids.OPEN_ACL_UNSAFE, CreateMode.EPHEMERAL_SEQUENTIAL);
                }
                int version = client.setData(path, null, -1).getVersion();
                writes.println(System.currentTimeMillis() / 1000.0 + " " + version);
            } catch (KeeperException.ConnectionLossException unknownOutcome) {
                // Any other error, such as an expired session, ends the program.
            }
            Thread.sleep(50);
        }
    }
}
