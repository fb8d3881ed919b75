/* A node for the workload echo that also keeps argv[1] messages circling among the nodes n0 to n4. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static const char *after(const char *line, const char *text) { return strstr(line, text) + strlen(text); }

int main(int argc, char **argv) {
    char line[4096];
    setvbuf(stdout, NULL, _IOLBF, 0); /* one write for each message, as most nodes do */
    while (argc == 2 && fgets(line, sizeof line, stdin)) {
        int me = atoi(after(line, "\"dest\":\"n")), id = atoi(after(line, "\"msg_id\":")), count = 1;
        if (strstr(line, "\"src\":\"c")) {
            int is_init = strstr(line, "\"init\"") != NULL;
            printf("{\"src\":\"n%d\",\"dest\":\"c%d\",\"body\":{\"in_reply_to\":%d,", me,
                   atoi(after(line, "\"src\":\"c")), id);
            if (is_init)
                puts("\"type\":\"init_ok\"}}");
            else
                printf("\"type\":\"echo_ok\",\"echo\":\"Please echo %d\"}}\n", atoi(after(line, "Please echo ")));
            count = is_init ? atoi(argv[1]) : 0;
        }
        while (count--)
            printf("{\"src\":\"n%d\",\"dest\":\"n%d\",\"body\":{\"type\":\"gossip\",\"msg_id\":%d,\"message\":7}}\n",
                   me, (me + 1) % 5, id + 1);
    }
}
