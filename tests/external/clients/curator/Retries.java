import java.io.BufferedReader;
import java.io.InputStreamReader;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.cache.CuratorCache;
import org.apache.curator.framework.recipes.leader.LeaderSelector;
import org.apache.curator.framework.recipes.leader.LeaderSelectorListenerAdapter;
import org.apache.curator.framework.recipes.nodes.PersistentNode;
import org.apache.curator.retry.ExponentialBackoffRetry;
import org.apache.zookeeper.CreateMode;

/**
 * Starts the recipes that repeat a failed request without a pause, one for each input line.
 *
 * tests/suite/third_party/clients/retries.rs starts it with a connect string, and describes the
 * lines. It answers each with the id of its session.
 */
public class Retries {
    private static final byte[] DATA = new byte[100_000];

    public static void main(String[] arguments) throws Exception {
        CuratorFramework client = CuratorFrameworkFactory.newClient(arguments[0], new ExponentialBackoffRetry(100, 3));
        client.start();
        client.blockUntilConnected();

        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            String[] words = line.split(" ");
            switch (words[0]) {
                case "cache" -> CuratorCache.build(client, words[1]).start();
                case "register" -> new PersistentNode(client, CreateMode.EPHEMERAL, false, words[1], DATA).start();
                case "elect" -> elect(client, words[1]);
                case "read" -> client.checkExists().forPath(words[1]);
                default -> throw new IllegalArgumentException(line);
            }
            System.out.println(client.getZookeeperClient().getZooKeeper().getSessionId());
        }
    }

    private static void elect(CuratorFramework client, String path) {
        LeaderSelector selector = new LeaderSelector(client, path, new LeaderSelectorListenerAdapter() {
            @Override
            public void takeLeadership(CuratorFramework same) throws InterruptedException {
                Thread.currentThread().join();
            }
        });
        selector.setId(new String(DATA));
        selector.autoRequeue();
        selector.start();
    }
}
