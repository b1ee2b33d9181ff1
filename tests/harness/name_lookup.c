// Replaces the lookup of host names that end with `.test` in the process it is preloaded into.
//
// CORRAL_NAMES names a file with one line for each host: its name, and then its IPv4 address,
// `fail` or `hang`. The file is read at each lookup, so a test can change it. No name server is
// ever asked for such a name.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define DOMAIN ".test"
#define ANSWER_BYTES 64

// A lookup hangs until its line changes, and for five minutes at most.
#define HANG_STEP_MICROS 100000
#define HANG_STEPS 3000

typedef int (*lookup)(const char *, const char *, const struct addrinfo *, struct addrinfo **);

static int is_replaced(const char *name) {
  const char *last_dot = name == NULL ? NULL : strrchr(name, '.');
  return last_dot != NULL && strcmp(last_dot, DOMAIN) == 0;
}

// Copies the second word of the host's line to `answer`. Returns whether there is such a line.
static int find(const char *name, char answer[ANSWER_BYTES]) {
  const char *path = getenv("CORRAL_NAMES");
  FILE *table = path == NULL ? NULL : fopen(path, "re");
  if (table == NULL) return 0;

  char host[256];
  int found = 0;
  while (!found && fscanf(table, "%255s %63s", host, answer) == 2) found = strcmp(host, name) == 0;
  fclose(table);
  return found;
}

int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints,
                struct addrinfo **result) {
  lookup real = (lookup)dlsym(RTLD_NEXT, "getaddrinfo");
  if (!is_replaced(name)) return real(name, service, hints, result);

  for (int step = 0; step < HANG_STEPS; step++) {
    char answer[ANSWER_BYTES];
    if (!find(name, answer)) return EAI_NONAME;
    if (strcmp(answer, "fail") == 0) return EAI_AGAIN;
    if (strcmp(answer, "hang") != 0) {
      // The real function builds the result, so that the real freeaddrinfo can free it.
      struct addrinfo numeric = hints == NULL ? (struct addrinfo){0} : *hints;
      numeric.ai_flags |= AI_NUMERICHOST;
      return real(answer, service, &numeric, result);
    }
    usleep(HANG_STEP_MICROS);
  }
  return EAI_AGAIN;
}
