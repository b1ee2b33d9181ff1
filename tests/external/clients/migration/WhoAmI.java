import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.ZooDefs.Ids;
import org.apache.zookeeper.ZooKeeper;

/**
 * For each input line, connects to the server at that address, writes there, and prints the
 * identities that the server has assigned to this client.
 *
 * tests/suite/third_party/migration/installations.rs starts it, with options in system properties.
 */
public class WhoAmI {
    public static void main(String[] arguments) throws Exception {
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String server; (server = input.readLine()) != null; ) {
            var connected = new CountDownLatch(1);
            var client = new ZooKeeper(server, 30_000, event -> connected.countDown());
            if (!connected.await(2, TimeUnit.MINUTES)) {
                throw new IllegalStateException("no connection to " + server);
            }

            String password = System.getProperty("digest");
            if (password != null) {
                client.addAuthInfo("digest", password.getBytes());
            }

            var names = client.whoAmI().stream().map(info -> info.getAuthScheme() + ":" + info.getUser())
                .filter(name -> !name.startsWith("ip:")).sorted().toList();

            if (client.exists("/own", false) == null) {
                var acl = names.isEmpty() ? Ids.OPEN_ACL_UNSAFE : Ids.CREATOR_ALL_ACL;
                client.create("/own", null, acl, CreateMode.PERSISTENT);
            }
            client.setData("/own", new byte[Integer.getInteger("bytes", 1)], -1);
            client.close();
            System.out.println(names);
        }
    }
}
