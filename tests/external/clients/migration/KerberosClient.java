import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.concurrent.CountDownLatch;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.ZooDefs.Ids;
import org.apache.zookeeper.ZooKeeper;

/**
 * Creates an ephemeral znode that only its Kerberos principal may access. For each input line, it
 * writes to the znode, and prints the principal in the ACL and the session that owns the znode.
 *
 * tests/suite/third_party/migration/kerberos.rs starts it with a connect string.
 */
public class KerberosClient {
    public static void main(String[] servers) throws Exception {
        var connected = new CountDownLatch(1);
        var client = new ZooKeeper(servers[0], 60_000, event -> connected.countDown());
        connected.await();
        client.create("/held", null, Ids.CREATOR_ALL_ACL, CreateMode.EPHEMERAL);

        var input = new BufferedReader(new InputStreamReader(System.in));
        while (input.readLine() != null) {
            while (true) {
                try {
                    var owner = client.setData("/held", null, -1).getEphemeralOwner();
                    var user = client.getACL("/held", null).get(0).getId().getId();
                    System.out.println(user + " in session " + owner);
                    break;
                } catch (KeeperException.ConnectionLossException unknownOutcome) {
                    // The client is moving to the other ensemble, so retry.
                }
            }
        }
        System.exit(0);
    }
}
