// Tests Curator's barriers while leaders are killed. Recipes.java runs these tests.

import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.recipes.barriers.DistributedBarrier;
import org.apache.curator.framework.recipes.barriers.DistributedDoubleBarrier;

final class Barriers {
    static final int WAITERS = 4;

    // No client passes a closed barrier, and all pass once it is opened.
    static void barrier(Stage stage) throws Exception {
        DistributedBarrier gate = new DistributedBarrier(stage.client(), "/barrier");
        CuratorFramework[] clients = new CuratorFramework[WAITERS];
        for (int number = 0; number < WAITERS; number++) {
            clients[number] = stage.client();
        }

        for (int round = 0; round < Stage.ROUNDS; round++) {
            gate.setBarrier();
            AtomicInteger passed = new AtomicInteger();
            for (CuratorFramework client : clients) {
                client.sync().forPath("/barrier");
                DistributedBarrier barrier = new DistributedBarrier(client, "/barrier");
                stage.once(() -> {
                    barrier.waitOnBarrier();
                    passed.incrementAndGet();
                });
            }

            stage.kill();
            // A successful write shows that the ensemble has recovered from the fault.
            clients[0].setData().forPath("/barrier", new byte[] {1});
            Stage.require(passed.get() == 0, "a client passed a closed barrier");

            gate.removeBarrier();
            stage.until("all clients had passed", () -> passed.get() == WAITERS);
            stage.join();
            stage.heal();
        }
    }

    // No client enters before all have arrived, and none leaves before all are ready to leave. The
    // recipe fails if a connection breaks during a wait, so the leader is killed between the waits.
    static void doubleBarrier(Stage stage) throws Exception {
        CuratorFramework checker = stage.client();
        checker.create().forPath("/written");
        CuratorFramework[] clients = new CuratorFramework[WAITERS];
        for (int number = 0; number < WAITERS; number++) {
            clients[number] = stage.client();
        }

        for (int round = 0; round < Stage.ROUNDS; round++) {
            String path = "/double-barrier-" + round;
            CountDownLatch mayLeave = new CountDownLatch(1);
            AtomicInteger entered = new AtomicInteger();
            AtomicInteger leaving = new AtomicInteger();
            AtomicInteger left = new AtomicInteger();

            for (int number = 0; number < WAITERS; number++) {
                int place = number;
                DistributedDoubleBarrier barrier = new DistributedDoubleBarrier(clients[number], path, WAITERS);
                stage.once(() -> {
                    if (place == WAITERS - 1) {
                        stage.until("the other clients waited", () -> {
                            checker.sync().forPath("/");
                            return checker.checkExists().forPath(path) != null
                                    && checker.getChildren().forPath(path).size() == WAITERS - 1;
                        });
                        Stage.require(entered.get() == 0, "a client entered before all had arrived");
                    }
                    barrier.enter();
                    entered.incrementAndGet();
                    mayLeave.await();
                    leaving.incrementAndGet();
                    barrier.leave();
                    Stage.require(leaving.get() == WAITERS, "a client left before all were ready");
                    left.incrementAndGet();
                });
            }

            stage.until("all clients had entered", () -> entered.get() == WAITERS);
            stage.kill();
            for (CuratorFramework client : clients) {
                client.setData().forPath("/written", new byte[] {1});
            }

            checker.sync().forPath("/");
            // All clients are still inside. The extra child marks the barrier as open.
            Stage.require(checker.getChildren().forPath(path).size() == WAITERS + 1, "a client left before all were ready");

            mayLeave.countDown();
            stage.until("all clients had left", () -> left.get() == WAITERS);
            stage.join();
            stage.heal();
        }
    }
}
