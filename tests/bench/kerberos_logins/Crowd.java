import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.net.InetSocketAddress;
import java.util.Collection;
import java.util.concurrent.Semaphore;
import org.apache.zookeeper.Watcher.Event.KeeperState;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.client.HostProvider;

/**
 * Opens sessions that log in by Kerberos. Arguments: their number, and the port of their server.
 * Each line of input names the port of their next server. Prints "moving" when it has read that,
 * and "all" whenever all sessions have logged in.
 */
public class Crowd implements HostProvider {
    private volatile int port;

    public static void main(String[] arguments) throws Exception {
        var sessions = Integer.parseInt(arguments[0]);
        var crowd = new Crowd();
        crowd.port = Integer.parseInt(arguments[1]);
        var logins = new Semaphore(0);
        for (var number = 0; number < sessions; number++) {
            new ZooKeeper("localhost", 30_000, event -> {
                if (event.getState() == KeeperState.SaslAuthenticated) {
                    logins.release();
                } else if (event.getState() == KeeperState.Expired || event.getState() == KeeperState.AuthFailed) {
                    System.out.println(event.getState());
                }
            }, false, crowd);
            // One after the other, because the KDC is not part of the measurement.
            logins.acquire();
        }
        System.out.println("all");
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            crowd.port = Integer.parseInt(line);
            System.out.println("moving");
            logins.acquire(sessions);
            System.out.println("all");
        }
        System.exit(0);
    }

    @Override
    public InetSocketAddress next(long spinDelay) {
        return new InetSocketAddress("localhost", port);
    }

    @Override
    public int size() {
        return 1;
    }

    @Override
    public void onConnected() {}

    @Override
    public boolean updateServerList(Collection<InetSocketAddress> servers, InetSocketAddress current) {
        return false;
    }
}
