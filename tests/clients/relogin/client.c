/* Logs in, watches a protected znode, and prints the path of its event. */
#include <stdio.h>
#include <zookeeper/zookeeper.h>

static void observe(zhandle_t *client, int type, int state, const char *path, void *context) {
    if (type != ZOO_SESSION_EVENT) puts(path);
}

int main(int count, char **arguments) {
    setlinebuf(stdout);
    zoo_set_debug_level(ZOO_LOG_LEVEL_ERROR);
    zhandle_t *client = zookeeper_init(arguments[1], observe, 60000, NULL, NULL, 0);
    if (zoo_exists(client, "/", 0, NULL) != ZOK) return 1;
    zoo_add_auth(client, "digest", "owner:secret", 12, NULL, NULL);
    while (getchar() != EOF) {
        puts(zoo_exists(client, "/secret", 1, NULL) == ZOK ? "watching" : "failed");
    }
    return 0;
}
