import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.watch.PersistentWatcher;
import org.apache.curator.retry.RetryForever;
import org.apache.zookeeper.Watcher.Event.EventType;
import org.apache.zookeeper.client.ZKClientConfig;

/**
 * Counts the events that Curator's PersistentWatcher delivers for 60 creates, across reconnects.
 *
 * It prints three counts: one for plain Curator, which sees duplicates, and two with
 * ExactlyOnceZooKeeper, the fix from docs/develop/clients.md. tests/suite/third_party/clients/examples.rs
 * starts it with a connect string.
 */
public class Repeats {
    public static void main(String[] arguments) throws Exception {
        var builder = CuratorFrameworkFactory.builder().connectString(arguments[0]).ensembleTracker(false)
            .retryPolicy(new RetryForever(200));
        CuratorFramework writer = builder.build();
        writer.start();

        System.out.println(count(writer, builder.build(), "/plain"));
        builder.zookeeperFactory(ExactlyOnceZooKeeper.FACTORY);
        System.out.println(count(writer, builder.build(), "/once"));
        System.out.println(count(writer, builder.zkClientConfig(new ZKClientConfig()).build(), "/configured"));
        System.exit(0);
    }

    private static int count(CuratorFramework writer, CuratorFramework client, String root) throws Exception {
        writer.create().forPath(root);
        client.start();

        var creations = new AtomicInteger();
        var isSet = new Semaphore(0);
        var watcher = new PersistentWatcher(client, root, true);
        watcher.getListenable().addListener(event -> {
            if (event.getType() == EventType.NodeCreated) {
                creations.incrementAndGet();
            }
        });
        watcher.getResetListenable().addListener(isSet::release);

        client.blockUntilConnected();
        watcher.start();
        isSet.acquire();

        for (int number = 1; number <= 60; number++) {
            writer.create().forPath(root + "/" + number);
            if (number % 20 == 10) {
                isSet.drainPermits();
                client.getZookeeperClient().getZooKeeper().getTestable().closeSocket();
            } else if (number % 20 == 0) {
                isSet.acquire();
            }
        }

        // Callbacks and events share one thread, so this callback runs after all events.
        var isDone = new Semaphore(0);
        client.sync().inBackground((same, reply) -> isDone.release()).forPath(root);
        isDone.acquire();
        watcher.close();
        return creations.get();
    }
}
