// Tests Curator's leader election while Raft leaders are killed. Recipes.java runs these tests.

import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.leader.LeaderSelector;
import org.apache.curator.framework.recipes.leader.LeaderSelectorListenerAdapter;

final class Leaders {
    // There are never two leaders. After each fault exactly one client leads, and all know it. If a
    // leader resigns, another one takes over.
    static void latch(Stage stage) throws Exception {
        List<LeaderLatch> latches = new ArrayList<>();
        for (int number = 0; number < 5; number++) {
            LeaderLatch latch = new LeaderLatch(stage.client(), "/latch", "contender-" + number);
            latch.start();
            latches.add(latch);
        }

        List<LeaderLatch> all = List.copyOf(latches);
        stage.work(() -> {
            for (LeaderLatch one : all) {
                for (LeaderLatch other : all) {
                    // Check the first latch twice, because leadership may move between the calls.
                    boolean both = one != other && one.hasLeadership() && other.hasLeadership() && one.hasLeadership();
                    Stage.require(!both, one.getId() + " and " + other.getId() + " both lead");
                }
            }
            stage.progress.incrementAndGet();
        });

        Set<String> led = new HashSet<>();
        for (int round = 0; round < Stage.ROUNDS; round++) {
            LeaderLatch leader = agreed(stage, latches);
            led.add(leader.getId());
            stage.kill();
            agreed(stage, latches);
            stage.heal();

            LeaderLatch resigns = agreed(stage, latches);
            led.add(resigns.getId());
            resigns.close();
            latches.remove(resigns);
            LeaderLatch successor = agreed(stage, latches);
            Stage.require(successor != resigns, "a closed latch leads");
            led.add(successor.getId());
        }

        stage.join();
        Stage.require(led.size() > Stage.ROUNDS, "too few clients have led: " + led);
        for (LeaderLatch latch : latches) {
            latch.close();
        }
    }

    private static LeaderLatch agreed(Stage stage, List<LeaderLatch> latches) throws Exception {
        LeaderLatch[] agreed = new LeaderLatch[1];
        stage.until("all clients knew the same leader", () -> {
            List<LeaderLatch> leaders = latches.stream().filter(LeaderLatch::hasLeadership).toList();
            if (leaders.size() != 1) {
                return false;
            }
            agreed[0] = leaders.get(0);
            for (LeaderLatch latch : latches) {
                if (!latch.getLeader().getId().equals(agreed[0].getId())) {
                    return false;
                }
            }
            return agreed[0].hasLeadership();
        });
        return agreed[0];
    }

    // There are never two leaders, and every client becomes one.
    static void selector(Stage stage) throws Exception {
        Stage.Section leadership = new Stage.Section(1);
        Set<String> led = ConcurrentHashMap.newKeySet();
        List<LeaderSelector> selectors = new ArrayList<>();
        for (int number = 0; number < 4; number++) {
            String name = "candidate-" + number;
            LeaderSelector selector =
                    new LeaderSelector(stage.client(), "/selector", new LeaderSelectorListenerAdapter() {
                        @Override
                        public void takeLeadership(CuratorFramework client) throws Exception {
                            leadership.enter();
                            try {
                                led.add(name);
                                stage.progress.incrementAndGet();
                                Thread.sleep(20);
                            } finally {
                                leadership.leave();
                            }
                        }
                    });
            selector.setId(name);
            selector.autoRequeue();
            selector.start();
            selectors.add(selector);
        }

        // Exceptions in takeLeadership are only logged, so check the recorded maximum at the end.
        stage.killLeaders();
        stage.until("every client had led", () -> led.size() == selectors.size());
        stage.until("all clients were candidates", () -> selectors.get(0).getParticipants().size() == selectors.size());
        selectors.forEach(LeaderSelector::close);
        Stage.require(leadership.most.get() == 1, leadership.most + " clients led at the same time");
    }
}
