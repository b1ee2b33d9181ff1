import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.Op;
import org.apache.zookeeper.WatchedEvent;
import org.apache.zookeeper.Watcher.Event.EventType;
import org.apache.zookeeper.Watcher.Event.KeeperState;
import org.apache.zookeeper.ZooDefs.Ids;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.data.ACL;

/**
 * Holds an ephemeral znode, and sends one request per input line with any Java client from 3.4 on.
 *
 * tests/suite/third_party/clients/limits.rs starts it with a connect string, and describes the
 * commands and their answers.
 */
public class Client {
    private static final byte[] DATA = "server.1=host:1:2".getBytes();
    private static final BlockingQueue<String> events = new LinkedBlockingQueue<>();
    private static volatile KeeperState state = KeeperState.SyncConnected;
    private static volatile int disconnects;

    public static void main(String[] arguments) throws Exception {
        ZooKeeper client = new ZooKeeper(arguments[0], 60_000, Client::observe);
        client.create("/lock/held", DATA, Ids.OPEN_ACL_UNSAFE, CreateMode.EPHEMERAL);

        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            String[] words = line.split(" ");
            try {
                System.out.println(switch (line) {
                    case "state" -> describe();
                    case "event" -> events.take();
                    default -> String.valueOf(perform(client, words[0], words[1]));
                });
            } catch (KeeperException error) {
                System.out.println(error.code().intValue());
            }
        }
    }

    private static void observe(WatchedEvent event) {
        if (event.getType() == EventType.None) {
            disconnects += event.getState() == KeeperState.SyncConnected ? 0 : 1;
            state = event.getState();
        } else {
            events.add(event.getPath());
        }
    }

    private static String describe() {
        return disconnects + switch (state) {
            case SyncConnected -> " held";
            case Expired -> " expired";
            default -> " unsure";
        };
    }

    private static int perform(ZooKeeper client, String request, String argument) throws Exception {
        List<Op> multi = Arrays.asList(
            Op.check("/lock", -1), Op.create(argument, DATA, Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT));

        switch (request) {
            case "create" -> client.create(argument, DATA, Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT);
            case "set" -> client.setData(argument, DATA, -1);
            case "multi" -> client.multi(multi);
            case "watch" -> client.exists(argument, true);
            case "auth" -> client.addAuthInfo("digest", argument.getBytes());
            case "acl" -> {
                ACL[] acl = new ACL[40];
                Arrays.setAll(acl, index -> new ACL(index + 1, Ids.AUTH_IDS));
                client.create(argument, DATA, Arrays.asList(acl), CreateMode.PERSISTENT);
            }
            case "read" -> {
                // Use reflection, because the 3.4 client lacks this method.
                Op read = (Op) Op.class.getMethod("getData", String.class).invoke(null, argument);
                client.multi(Collections.nCopies(100, read));
            }
            case "async" -> {
                CompletableFuture<Integer> result = new CompletableFuture<>();
                client.multi(multi, (code, path, context, results) -> result.complete(code), null);
                return result.get(60, TimeUnit.SECONDS);
            }
            default -> throw new IllegalArgumentException(request);
        }
        return 0;
    }
}
