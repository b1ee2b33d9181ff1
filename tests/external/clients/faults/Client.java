import java.io.BufferedReader;
import java.io.InputStreamReader;
import org.apache.zookeeper.AddWatchMode;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException.Code;
import org.apache.zookeeper.WatchedEvent;
import org.apache.zookeeper.ZooDefs.Ids;
import org.apache.zookeeper.ZooKeeper;

/**
 * Creates znodes and sets watches on command with the Java client, while a test injects faults.
 *
 * tests/suite/third_party/libraries/driver.rs starts it, and describes the arguments, commands and
 * reports. System properties select the socket implementation and the login.
 */
public class Client {
    public static void main(String[] arguments) throws Exception {
        ZooKeeper client = new ZooKeeper(arguments[0], Integer.parseInt(arguments[1]), Client::reportState);
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            String[] words = line.split(" ");
            if (words[0].equals("create")) {
                CreateMode mode = CreateMode.EPHEMERAL_SEQUENTIAL;
                client.create(words[1], new byte[0], Ids.OPEN_ACL_UNSAFE, mode, Client::reportCreate, null);
            } else {
                watch(client, words[0], words[1]);
                System.out.println("watching " + words[1]);
            }
        }
    }

    private static void watch(ZooKeeper client, String command, String path) throws Exception {
        switch (command) {
            case "watch-data" -> client.getData(path, Client::reportEvent, null);
            case "watch-exists" -> client.exists(path, Client::reportEvent);
            case "watch-children" -> client.getChildren(path, Client::reportEvent);
            case "watch-tree" -> client.addWatch(path, Client::reportEvent, AddWatchMode.PERSISTENT_RECURSIVE);
            default -> throw new IllegalArgumentException(command);
        }
    }

    private static void reportCreate(int code, String path, Object context, String name) {
        System.out.println(switch (Code.get(code)) {
            case OK -> "created " + path + " " + name;
            case CONNECTIONLOSS -> "lost " + path;
            default -> "failed " + path + ": " + Code.get(code);
        });
    }

    private static void reportState(WatchedEvent event) {
        switch (event.getState()) {
            // This client always logs in with SASL, on each connection. SyncConnected precedes that
            // login, so reporting only SaslAuthenticated shows that both have succeeded.
            case SaslAuthenticated -> System.out.println("connected");
            case SyncConnected, Disconnected -> {}
            default -> System.out.println("failed session: " + event.getState());
        }
    }

    private static void reportEvent(WatchedEvent event) {
        switch (event.getType()) {
            case None -> {}
            case NodeCreated -> System.out.println("event created " + event.getPath());
            case NodeDeleted -> System.out.println("event deleted " + event.getPath());
            case NodeDataChanged -> System.out.println("event changed " + event.getPath());
            case NodeChildrenChanged -> System.out.println("event children " + event.getPath());
            default -> System.out.println("failed watch: " + event);
        }
    }
}
