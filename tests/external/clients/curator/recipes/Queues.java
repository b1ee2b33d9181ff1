// Tests Curator's queues while leaders are killed. Recipes.java runs these tests.
//
// If the reply to a put is lost, the client retries it, and the item may be queued twice. The
// recipes document this. Items that are put during faults are therefore compared as a set, and all
// other items exactly.

import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.recipes.queue.DistributedDelayQueue;
import org.apache.curator.framework.recipes.queue.DistributedIdQueue;
import org.apache.curator.framework.recipes.queue.DistributedPriorityQueue;
import org.apache.curator.framework.recipes.queue.DistributedQueue;
import org.apache.curator.framework.recipes.queue.QueueBase;
import org.apache.curator.framework.recipes.queue.QueueBuilder;
import org.apache.curator.framework.recipes.queue.QueueConsumer;
import org.apache.curator.framework.recipes.queue.QueueSerializer;
import org.apache.curator.framework.recipes.queue.SimpleDistributedQueue;
import org.apache.curator.framework.state.ConnectionState;

final class Queues {
    static final int ITEMS = 60;

    private static final class Text implements QueueSerializer<String> {
        @Override
        public byte[] serialize(String item) {
            return item.getBytes(StandardCharsets.UTF_8);
        }

        @Override
        public String deserialize(byte[] bytes) {
            return new String(bytes, StandardCharsets.UTF_8);
        }
    }

    // Collects the items that a consumer receives, in order.
    private static class Collector implements QueueConsumer<String> {
        final List<String> items = new CopyOnWriteArrayList<>();
        // The items received before `drain` replaced the first consumer.
        final List<String> first = new CopyOnWriteArrayList<>();
        final AtomicBoolean isReplaced = new AtomicBoolean();

        @Override
        public void consumeMessage(String item) {
            items.add(item);
            if (!isReplaced.get()) {
                first.add(item);
            }
        }

        @Override
        public void stateChanged(CuratorFramework client, ConnectionState state) {}

        boolean has(Set<String> wanted) {
            return new HashSet<>(items).containsAll(wanted);
        }
    }

    // A collector that processes only as many items as it has permits for.
    private static final class Throttled extends Collector {
        private final Stage stage;

        Throttled(Stage stage) {
            this.stage = stage;
        }

        @Override
        public void consumeMessage(String item) {
            stage.permits.acquireUninterruptibly();
            super.consumeMessage(item);
            stage.progress.incrementAndGet();
        }
    }

    private static QueueBuilder<String> builder(CuratorFramework client, QueueConsumer<String> consumer, String path) {
        // With a lock path, an item is removed only after it has been processed.
        return QueueBuilder.builder(client, consumer, new Text(), path).lockPath(path + "-locks");
    }

    // Replaces the consumer with a second one, which takes the remaining items. If the reply to a
    // lock request is lost, the first consumer retries and mistakes its own lock for someone
    // else's. Such items stay locked until its session ends.
    private static void drain(
            Stage stage,
            CuratorFramework consumers,
            Callable<QueueBase<String>> next,
            Collector collector,
            Set<String> put)
            throws Exception {
        stage.permits.release(Integer.MAX_VALUE / 2);
        consumers.close();
        collector.isReplaced.set(true);
        QueueBase<String> consumer = next.call();
        consumer.start();

        // The backlog grows with the duration of the faults, so the timeout applies per item.
        while (!collector.has(put)) {
            int arrived = collector.items.size();
            stage.until("another item had arrived", () -> collector.items.size() > arrived || collector.has(put));
        }
        consumer.close();
    }

    private static String name(String kind, int number) {
        return String.format("%s-%05d", kind, number);
    }

    // Without faults, all items arrive exactly once and in order. With faults, none is lost.
    static void queue(Stage stage) throws Exception {
        Collector collector = new Collector();
        List<String> inOrder = new ArrayList<>();
        DistributedQueue<String> producer = builder(stage.client(), null, "/queue").buildQueue();
        CuratorFramework consumers = stage.client();
        DistributedQueue<String> consumer = builder(consumers, collector, "/queue").buildQueue();
        producer.start();
        consumer.start();

        for (int number = 0; number < ITEMS; number++) {
            inOrder.add(name("steady", number));
            producer.put(name("steady", number));
        }
        stage.until("all items had arrived", () -> collector.items.size() >= ITEMS);
        Stage.require(collector.items.equals(inOrder), "items reordered or repeated: " + collector.items);

        Set<String> put = new HashSet<>();
        AtomicInteger number = new AtomicInteger();
        stage.work(() -> {
            String item = name("faulty", number.getAndIncrement());
            producer.put(item);
            put.add(item);
            stage.progress.incrementAndGet();
            Thread.sleep(5);
        });

        stage.killLeaders();
        stage.join();
        Stage.require(producer.flushPuts(Stage.WAIT_MAX_S, TimeUnit.SECONDS), "timed out waiting for puts");
        drain(stage, consumers, () -> builder(stage.client(), collector, "/queue").buildQueue(), collector, put);
        producer.close();
    }

    // Without faults, all items arrive exactly once and in order. With faults, no unknown item
    // arrives and none remains. A retried delete loses its item, at most one per fault.
    static void simpleQueue(Stage stage) throws Exception {
        SimpleDistributedQueue producer = new SimpleDistributedQueue(stage.client(), "/simple-queue");
        SimpleDistributedQueue consumer = new SimpleDistributedQueue(stage.client(), "/simple-queue");

        for (int number = 0; number < ITEMS; number++) {
            Stage.require(producer.offer(name("steady", number).getBytes(StandardCharsets.UTF_8)), "a put failed");
        }
        for (int number = 0; number < ITEMS; number++) {
            String item = new String(consumer.take(), StandardCharsets.UTF_8);
            Stage.require(item.equals(name("steady", number)), item + " instead of number " + number);
        }
        Stage.require(consumer.poll() == null, "the queue has an item that was not put");

        Set<String> put = new HashSet<>();
        List<String> taken = new CopyOnWriteArrayList<>();
        AtomicInteger number = new AtomicInteger();
        stage.work(() -> {
            String item = name("faulty", number.getAndIncrement());
            put.add(item);
            producer.offer(item.getBytes(StandardCharsets.UTF_8));
            Thread.sleep(5);
        });
        stage.work(() -> {
            byte[] item = consumer.poll(100, TimeUnit.MILLISECONDS);
            if (item != null) {
                taken.add(new String(item, StandardCharsets.UTF_8));
                stage.progress.incrementAndGet();
            }
        });

        stage.killLeaders();
        stage.join();
        for (byte[] item = consumer.poll(); item != null; item = consumer.poll()) {
            taken.add(new String(item, StandardCharsets.UTF_8));
        }

        Stage.require(put.containsAll(taken), "an item arrived that was not put");
        Set<String> missing = new HashSet<>(put);
        missing.removeAll(taken);
        Stage.require(missing.size() <= Stage.ROUNDS, "lost: " + missing);
    }

    // Existing items arrive by priority, also during leader failures.
    static void priorityQueue(Stage stage) throws Exception {
        Set<String> put = new HashSet<>();
        DistributedPriorityQueue<String> producer = builder(stage.client(), null, "/priority-queue").buildPriorityQueue(0);
        producer.start();
        for (int number = 0; number < ITEMS; number++) {
            int priority = number * 37 % ITEMS;
            put.add(name("priority", priority));
            producer.put(name("priority", priority), priority);
        }
        Stage.require(producer.flushPuts(Stage.WAIT_MAX_S, TimeUnit.SECONDS), "timed out waiting for puts");

        Collector collector = new Throttled(stage);
        CuratorFramework consumers = stage.client();
        DistributedPriorityQueue<String> consumer = builder(consumers, collector, "/priority-queue").buildPriorityQueue(0);
        consumer.start();
        stage.killLeaders();
        drain(stage, consumers, () -> builder(stage.client(), collector, "/priority-queue").buildPriorityQueue(0), collector, put);

        List<String> received = collector.first.stream().distinct().toList();
        Stage.require(received.equals(received.stream().sorted().toList()), "items not ordered by priority: " + received);
        Stage.require(received.size() >= 2 * Stage.ROUNDS * Stage.STEPS, "too few items arrived: " + received);
        producer.close();
    }

    // No item arrives before its time, and none is lost.
    static void delayQueue(Stage stage) throws Exception {
        Set<String> put = new HashSet<>();
        List<String> early = new CopyOnWriteArrayList<>();
        Collector collector = new Collector() {
            @Override
            public void consumeMessage(String item) {
                long due = Long.parseLong(item.substring(item.indexOf(' ') + 1));
                if (System.currentTimeMillis() < due) {
                    // Record it, because exceptions here are only logged.
                    early.add(item);
                }
                super.consumeMessage(item);
                stage.progress.incrementAndGet();
            }
        };

        DistributedDelayQueue<String> producer = builder(stage.client(), null, "/delay-queue").buildDelayQueue();
        CuratorFramework consumers = stage.client();
        DistributedDelayQueue<String> consumer = builder(consumers, collector, "/delay-queue").buildDelayQueue();
        producer.start();
        consumer.start();

        AtomicInteger number = new AtomicInteger();
        stage.work(() -> {
            long due = System.currentTimeMillis() + 50 + number.get() * 13 % 200;
            String item = name("delayed", number.getAndIncrement()) + " " + due;
            producer.put(item, due);
            put.add(item);
            Thread.sleep(10);
        });

        stage.killLeaders();
        stage.join();
        Stage.require(producer.flushPuts(Stage.WAIT_MAX_S, TimeUnit.SECONDS), "timed out waiting for puts");
        drain(stage, consumers, () -> builder(stage.client(), collector, "/delay-queue").buildDelayQueue(), collector, put);
        Stage.require(early.isEmpty(), "items arrived too early: " + early);
        producer.close();
    }

    // Items removed by id do not arrive, and all others do.
    static void idQueue(Stage stage) throws Exception {
        Set<String> expected = new HashSet<>();
        DistributedIdQueue<String> producer = builder(stage.client(), null, "/id-queue").buildIdQueue();
        producer.start();
        for (int number = 0; number < ITEMS; number++) {
            producer.put(name("id", number), "id" + number);
            expected.add(name("id", number));
        }
        Stage.require(producer.flushPuts(Stage.WAIT_MAX_S, TimeUnit.SECONDS), "timed out waiting for puts");

        for (int number = 0; number < ITEMS; number += 3) {
            Stage.require(producer.remove("id" + number) == 1, number + " was not in the queue exactly once");
            expected.remove(name("id", number));
        }
        Stage.require(producer.remove("id0") == 0, "an item was removed twice");

        Collector collector = new Throttled(stage);
        CuratorFramework consumers = stage.client();
        DistributedIdQueue<String> consumer = builder(consumers, collector, "/id-queue").buildIdQueue();
        consumer.start();
        stage.killLeaders();
        drain(stage, consumers, () -> builder(stage.client(), collector, "/id-queue").buildIdQueue(), collector, expected);

        Stage.require(expected.containsAll(collector.items), "a removed item arrived");
        producer.close();
    }
}
