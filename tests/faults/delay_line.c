// Joins two new tap devices, and holds each frame back for a fixed time. It stands in for netem, which some kernels lack.
//
//     delay_line TAP TAP MICROSECONDS
//
// It prints a line when the devices exist, and ends when its input is closed. Frames pass with their offload headers, so
// the kernel neither segments nor checksums them for it, and several full links take little of a processor.

#define _GNU_SOURCE
#include <err.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/if_tun.h>
#include <net/if.h>
#include <poll.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <time.h>
#include <unistd.h>

enum { FRAMES_MAX = 256, FRAME_BYTES_MAX = 65536 + 128, NS_PER_S = 1000000000 };

struct frame {
    int64_t due_ns;
    ssize_t len;
    char bytes[FRAME_BYTES_MAX];
};

// One direction. While its ring is full, further frames wait in the device.
struct direction {
    int from, to;
    unsigned taken, sent;
    struct frame ring[FRAMES_MAX];
};

static int64_t now_ns(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (int64_t)now.tv_sec * NS_PER_S + now.tv_nsec;
}

static int new_tap(const char *name) {
    struct ifreq request = {.ifr_flags = IFF_TAP | IFF_NO_PI | IFF_VNET_HDR};
    snprintf(request.ifr_name, IFNAMSIZ, "%s", name);
    int tap = open("/dev/net/tun", O_RDWR | O_NONBLOCK);
    if (tap < 0 || ioctl(tap, TUNSETIFF, &request) || ioctl(tap, TUNSETOFFLOAD, TUN_F_CSUM | TUN_F_TSO4))
        err(1, "cannot make the tap device %s", name);
    return tap;
}

static int has_room(const struct direction *way) { return way->taken - way->sent < FRAMES_MAX; }

static void take_arrived(struct direction *way, int64_t delay_ns) {
    for (; has_room(way); way->taken++) {
        struct frame *frame = &way->ring[way->taken % FRAMES_MAX];
        if ((frame->len = read(way->from, frame->bytes, FRAME_BYTES_MAX)) <= 0) return;
        frame->due_ns = now_ns() + delay_ns;
    }
}

// Returns how long it is until the next frame is due, or a second if there is none.
static int64_t send_due(struct direction *way) {
    for (; way->sent != way->taken; way->sent++) {
        struct frame *frame = &way->ring[way->sent % FRAMES_MAX];
        int64_t left_ns = frame->due_ns - now_ns();
        if (left_ns > 0) return left_ns;
        // A device that is not up yet refuses the frame, which is then lost as on any link.
        if (write(way->to, frame->bytes, frame->len) < 0 && errno != EIO) warn("a frame is lost");
    }
    return NS_PER_S;
}

int main(int count, char **words) {
    static struct direction ways[2];
    if (count != 4) errx(2, "usage: delay_line TAP TAP MICROSECONDS");
    ways[0].from = ways[1].to = new_tap(words[1]);
    ways[1].from = ways[0].to = new_tap(words[2]);
    int64_t delay_ns = atoll(words[3]) * 1000;
    // Busy processors must not lengthen the delay.
    if (setpriority(PRIO_PROCESS, 0, -20) || prctl(PR_SET_TIMERSLACK, 1)) warn("frames may be late");
    puts("ready");
    fflush(stdout);
    for (;;) {
        struct pollfd watched[3] = {[2] = {.fd = STDIN_FILENO, .events = POLLIN}};
        int64_t wait_ns = NS_PER_S;
        for (int index = 0; index < 2; index++) {
            int64_t left_ns = send_due(&ways[index]);
            if (left_ns < wait_ns) wait_ns = left_ns;
            watched[index] = (struct pollfd){.fd = ways[index].from, .events = has_room(&ways[index]) ? POLLIN : 0};
        }
        ppoll(watched, 3, &(struct timespec){wait_ns / NS_PER_S, wait_ns % NS_PER_S}, NULL);
        if (watched[2].revents) return 0;
        for (int index = 0; index < 2; index++)
            if (watched[index].revents) take_arrived(&ways[index], delay_ns);
    }
}
