import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.cache.CuratorCache;
import org.apache.curator.framework.recipes.cache.CuratorCacheListener;
import org.apache.curator.framework.recipes.cache.TreeCache;
import org.apache.curator.framework.recipes.cache.TreeCacheEvent;
import org.apache.curator.retry.RetryOneTime;
import org.apache.zookeeper.AddWatchMode;

/**
 * Watches a large or busy subtree, and prints what it has counted and how often it was disconnected.
 *
 * <pre>
 * LargeWatchers SERVERS tree-cache PATH     the znodes of a TreeCache, once it is initialized
 * LargeWatchers SERVERS curator-cache PATH  the same for a CuratorCache
 * LargeWatchers SERVERS events PATH         creates PATH/ready, and counts the events until PATH/end
 * </pre>
 */
public class LargeWatchers {
    public static void main(String[] arguments) throws Exception {
        String root = arguments[2];
        AtomicLong count = new AtomicLong();
        AtomicLong disconnects = new AtomicLong();
        CountDownLatch done = new CountDownLatch(1);

        CuratorFramework client = CuratorFrameworkFactory.builder().connectString(arguments[0])
            .ensembleTracker(false).sessionTimeoutMs(40_000).retryPolicy(new RetryOneTime(100)).build();
        client.getConnectionStateListenable().addListener((ignored, state) -> {
            if (!state.isConnected()) disconnects.incrementAndGet();
        });
        client.start();
        client.blockUntilConnected();

        switch (arguments[1]) {
            case "tree-cache" -> {
                TreeCache cache = new TreeCache(client, root);
                cache.getListenable().addListener((ignored, event) -> {
                    if (event.getType() == TreeCacheEvent.Type.NODE_ADDED) count.incrementAndGet();
                    if (event.getType() == TreeCacheEvent.Type.INITIALIZED) done.countDown();
                });
                cache.start();
            }
            case "curator-cache" -> {
                CuratorCache cache = CuratorCache.build(client, root);
                cache.listenable().addListener(CuratorCacheListener.builder()
                    .forCreates(znode -> count.incrementAndGet()).forInitialized(done::countDown).build());
                cache.start();
            }
            case "events" -> {
                String ready = root + "/ready";
                String end = root + "/end";
                client.getZookeeperClient().getZooKeeper().addWatch(root, event -> {
                    if (end.equals(event.getPath())) {
                        done.countDown();
                    } else if (event.getPath() != null && !ready.equals(event.getPath())) {
                        count.incrementAndGet();
                    }
                }, AddWatchMode.PERSISTENT_RECURSIVE);
                client.create().forPath(ready);
            }
            default -> throw new IllegalArgumentException(arguments[1]);
        }

        done.await();
        System.out.println(count + " counted, " + disconnects + " disconnects");
        Runtime.getRuntime().halt(0);
    }
}
