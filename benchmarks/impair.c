/* Slows down the network and the disk of the servers in production.py.  It needs Linux 5.5.
 *
 *     impair link SETTINGS FROM_PORT TO_PORT    relays TCP on loopback, and delays both directions
 *     impair disk SETTINGS PROGRAM ARGUMENT...  runs a program, and delays each of its syncs
 *
 * The file SETTINGS holds a `Delays`, which the benchmark may change at any time.
 */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <err.h>
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

typedef struct {
    int64_t one_way_ns, sync_ns;
} Delays;

static const volatile Delays *delays;

/* -- A queue of items that each wait until they are due -- */

typedef struct Item {
    struct Item *next;
    int64_t due_ns;
    size_t size;
    char bytes[];
} Item;

typedef struct {
    Item *first, *last;
} Queue;

static int64_t now_ns(void)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000000000LL + now.tv_nsec;
}

static void push(Queue *queue, const void *bytes, size_t size, int64_t delay_ns)
{
    Item *item = malloc(sizeof(Item) + size);
    if (!item)
        err(1, "malloc");
    *item = (Item){NULL, now_ns() + delay_ns, size};
    memcpy(item->bytes, bytes, size);
    *(queue->first ? &queue->last->next : &queue->first) = item;
    queue->last = item;
}

/* Returns the first item once it is due, or NULL as soon as `input` is readable (-1: never). */
static Item *next_due(Queue *queue, int input)
{
    for (;;) {
        Item *first = queue->first;
        int64_t left_ns = first ? first->due_ns - now_ns() : 0;
        if (first && left_ns <= 0) {
            queue->first = first->next;
            return first;
        }
        struct timespec left = {left_ns / 1000000000, left_ns % 1000000000};
        if (ppoll(&(struct pollfd){input, POLLIN, 0}, 1, first ? &left : NULL, NULL) > 0)
            return NULL;
    }
}

/* -- The network -- */

/* Copies from the first of two sockets to the second until the first ends; then closes both. */
static void *forward(void *pair)
{
    int from = ((int *)pair)[0], to = ((int *)pair)[1];
    char bytes[1 << 16];
    Queue queue = {0};
    for (bool open = true; open || queue.first;) {
        Item *item = next_due(&queue, open ? from : -1);
        ssize_t size;
        if (item)
            send(to, item->bytes, item->size, MSG_NOSIGNAL); /* the other thread sees a failure */
        else if ((open = (size = read(from, bytes, sizeof bytes)) > 0))
            push(&queue, bytes, (size_t)size, delays->one_way_ns);
        free(item);
    }
    shutdown(to, SHUT_RDWR);
    close(from), close(to), free(pair);
    return NULL;
}

static void start_forwarding(int from, int to)
{
    pthread_t thread;
    int *pair = malloc(2 * sizeof(int));
    setsockopt(to, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
    pair[0] = dup(from), pair[1] = dup(to);
    if (pthread_create(&thread, NULL, forward, pair) || pthread_detach(thread))
        errx(1, "no thread");
}

static struct sockaddr_in loopback(const char *port)
{
    return (struct sockaddr_in){AF_INET, htons((uint16_t)atoi(port)), {htonl(INADDR_LOOPBACK)}, {0}};
}

static void relay(struct sockaddr_in from, struct sockaddr_in to)
{
    int listener = socket(AF_INET, SOCK_STREAM, 0);
    setsockopt(listener, SOL_SOCKET, SO_REUSEADDR, &(int){1}, sizeof(int));
    if (bind(listener, (struct sockaddr *)&from, sizeof from) || listen(listener, 64))
        err(1, "listen");
    for (int client; (client = accept(listener, NULL, NULL)) >= 0; close(client)) {
        int server = socket(AF_INET, SOCK_STREAM, 0);
        if (connect(server, (struct sockaddr *)&to, sizeof to) == 0)
            start_forwarding(client, server), start_forwarding(server, client);
        close(server);
    }
    err(1, "accept");
}

/* -- The disk --
 *
 * Go and Java do not sync through a library function that could be replaced.  So the kernel is told
 * to suspend these system calls, and to report them to a child process, which resumes them later.
 */

static void resume_syncs(int reports)
{
    Queue queue = {0};
    for (;;) {
        Item *item = next_due(&queue, reports);
        struct seccomp_notif report = {0};
        struct seccomp_notif_resp resume = {.flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE};
        if (item) {
            memcpy(&resume.id, item->bytes, sizeof resume.id);
            ioctl(reports, SECCOMP_IOCTL_NOTIF_SEND, &resume); /* fails if the thread has ended */
        } else if (ioctl(reports, SECCOMP_IOCTL_NOTIF_RECV, &report) == 0) {
            push(&queue, &report.id, sizeof report.id, delays->sync_ns);
        }
        free(item);
    }
}

static void run(char **command)
{
    struct sock_filter rules[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fdatasync, 1, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fsync, 0, 1),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
    };
    struct sock_fprog filter = {sizeof rules / sizeof *rules, rules};
    prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
    int reports = (int)syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER,
                               SECCOMP_FILTER_FLAG_NEW_LISTENER, &filter);
    pid_t child = reports < 0 ? -1 : fork();
    if (child < 0)
        err(1, "cannot intercept syncs");
    if (child == 0) { /* the program keeps this process ID, so that signals reach it */
        prctl(PR_SET_PDEATHSIG, SIGKILL);
        prctl(PR_SET_TIMERSLACK, 1);
        resume_syncs(reports);
    }
    execvp(command[0], command);
    err(1, "%s", command[0]);
}

int main(int count, char **words)
{
    bool link = count == 5 && !strcmp(words[1], "link");
    if (!link && (count < 4 || strcmp(words[1], "disk")))
        errx(2, "usage: impair link SETTINGS FROM TO, or impair disk SETTINGS PROGRAM...");
    delays = mmap(NULL, sizeof(Delays), PROT_READ, MAP_SHARED, open(words[2], O_RDONLY | O_CLOEXEC), 0);
    if (delays == MAP_FAILED)
        err(1, "%s", words[2]);
    if (link) {
        prctl(PR_SET_PDEATHSIG, SIGKILL);
        prctl(PR_SET_TIMERSLACK, 1);
        relay(loopback(words[3]), loopback(words[4]));
    }
    run(words + 3);
}
