import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import org.apache.zookeeper.AddWatchMode;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.ZooDefs.Ids;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.data.Id;

/**
 * Logs in with Kerberos using the Java client, and answers one command per input line.
 *
 * tests/suite/third_party/kerberos/library.rs starts it, and describes the arguments and commands.
 */
public class Client {
    public static void main(String[] arguments) throws Exception {
        System.setProperty("zookeeper.sasl.client.username", arguments[1]);
        ZooKeeper client = new ZooKeeper(arguments[0], 30_000, event -> {});
        BlockingQueue<String> events = new LinkedBlockingQueue<>();

        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            String[] words = line.split(" ");
            switch (words[0]) {
                case "own" -> System.out.println(own(client, words[1]));
                case "watch" -> {
                    client.addWatch(words[1], event -> {
                        if (event.getPath() != null) {
                            events.add(event.getPath());
                        }
                    }, AddWatchMode.PERSISTENT);
                    System.out.println("watching");
                }
                case "event" -> System.out.println(events.poll(60, TimeUnit.SECONDS));
                default -> throw new IllegalArgumentException(line);
            }
        }
    }

    private static String own(ZooKeeper client, String path) throws Exception {
        for (int attempt = 1; ; attempt++) {
            try {
                client.create(path, null, Ids.CREATOR_ALL_ACL, CreateMode.EPHEMERAL);
                Id owner = client.getACL(path, null).get(0).getId();
                return owner.getScheme() + ":" + owner.getId();
            } catch (KeeperException.ConnectionLossException lost) {
                if (attempt == 10) {
                    throw lost;
                }
            }
        }
    }
}
