#!/usr/bin/env bash
# Measures a running one-process server by `bixi bench`: three directories, copies:3, then ec:2+1.
#
#   BIXI=path of the program   BENCH_DIR=where the store is made (removed afterwards)   SECS=per figure
#   VOLUME=size of the volume that is measured by NBD; larger than all caches, 32g, for figures to compare
#
# A cold get reads each object once, the first time since it was written: from the disk, by direct
# IO, past the caches of Bixi and the kernel (the disk's own, or a virtual machine's host's, may
# still answer; the line's `limit` has direct reads of the same size beside it).
#
# The machine's own limits (`bixi bench disk`) are measured in the same run, since figures mean
# little without them.
#
# The attach path is what a virtual machine takes: `bixi volume attach` serves the volume on a socket of this host, and fio
# is the client. Each write is durable when it is answered, so no flush is sent.
set -euo pipefail

BIXI=${BIXI:-${CARGO_TARGET_DIR:-$HOME/.cache/bixi-target}/release/bixi}
BENCH_DIR=${BENCH_DIR:-$HOME/.cache/bixi-bench.$$}
SECS=${SECS:-5}
S3=127.0.0.1:${S3_PORT:-19000}
NBD=127.0.0.1:${NBD_PORT:-19809}
INTERNAL=127.0.0.1:${INTERNAL_PORT:-19002}
export BIXI_ADMIN_ADDR=127.0.0.1:${ADMIN_PORT:-19001}
server=
attached=

stop() {
  local one
  for one in $attached $server; do
    kill -TERM "$one" 2>/dev/null || true
    wait "$one" || true
  done
  attached= server=
}
trap 'stop; rm -rf -- "$BENCH_DIR"' EXIT

start() { # REDUNDANCY
  local dirs=("$BENCH_DIR/$1/a" "$BENCH_DIR/$1/b" "$BENCH_DIR/$1/c")
  mkdir -p "$BENCH_DIR/$1"
  local began
  began=$(date +%s%N)
  "$BIXI" server "${dirs[@]}" --redundancy "$1" --s3-addr "$S3" --admin-addr "$BIXI_ADMIN_ADDR" --nbd-addr "$NBD" \
    --internal-addr "$INTERNAL" >"$BENCH_DIR/$1/log" 2>&1 &
  server=$!
  until curl -sf -o /dev/null "http://$BIXI_ADMIN_ADDR/health/ready"; do
    kill -0 "$server" 2>/dev/null || { cat "$BENCH_DIR/$1/log" >&2; exit 1; }
    sleep 0.01
  done
  echo "== $1: ready $(( ($(date +%s%N) - began) / 1000000 )) ms after exec"
  export BIXI_CREDENTIALS=${dirs[0]}/credentials
}

measure() { # OP SIZE CONCURRENCY [--cold]
  printf -- '-- %s%s %s, %s at once\n' "${4:+cold }" "$1" "$2" "$3"
  "$BIXI" bench s3 --op "$1" --size "$2" -c "$3" --secs "$SECS" ${4:-}
}

job() { # WHAT RW SIZE CONCURRENCY [fio's words]
  local what=$1 rw=$2 size=$3 depth=$4
  shift 4
  # The third form of fio's terse lines: its fields 7, 8 and 18 to 37 are those of reads, 48, 49 and 59 to 78 of writes.
  fio --name=job --ioengine=nbd --uri="nbd+unix:///attached?socket=$BENCH_DIR/attached" --rw="$rw" --bs="$size" --iodepth="$depth" \
    --size="${VOLUME:-2g}" --randrepeat=0 --norandommap=1 --percentile_list=50:99 --minimal --terse-version=3 "$@" |
    awk -F ';' -v what="$what" '$1 == 3 {
      from = $48 > 0 ? 41 : 0; split($(from + 18), p50, "="); split($(from + 19), p99, "=")
      printf "%-28s %8d/s %8.1f MiB/s   p50 %d us, p99 %d us\n", what, $(from + 8), $(from + 7) / 1024, p50[2], p99[2] }'
}

# A volume by the socket that a virtual machine is given.
attach() {
  local run=(--time_based "--runtime=$SECS")
  "$BIXI" volume create attached --size "${VOLUME:-2g}" >/dev/null
  "$BIXI" volume attach attached --nbd-unix "$BENCH_DIR/attached" >"$BENCH_DIR/attach.log" 2>&1 &
  attached=$!
  until grep -qsx ready "$BENCH_DIR/attach.log"; do
    kill -0 "$attached" 2>/dev/null || { cat "$BENCH_DIR/attach.log" >&2; exit 1; }
    sleep 0.01
  done
  echo "-- fio on the attach path, a volume of ${VOLUME:-2g}, every write durable"
  job "1M write, 8 at once" write 1M 8
  job "1M read, 8 at once" read 1M 8 "${run[@]}"
  job "4k random write" randwrite 4k 1 "${run[@]}"
  job "4k random write, 32 at once" randwrite 4k 32 "${run[@]}"
  job "4k random read" randread 4k 1 "${run[@]}"
  job "4k random read, 32 at once" randread 4k 32 "${run[@]}"
  kill -TERM "$attached"
  wait "$attached" || true
  attached=
  "$BIXI" volume delete attached --keep-days 0 --yes >/dev/null
}

mkdir -p "$BENCH_DIR"
echo "== limits of this machine"
"$BIXI" bench disk "$BENCH_DIR"
for redundancy in copies:3 ec:2+1; do
  start "$redundancy"
  began=$SECONDS
  measure put 4k 16
  measure put 4k 1
  measure get 4k 16
  measure get 64k 16 --cold
  measure put 1M 8
  measure get 1M 8
  measure get 1M 8 --cold
  measure list 4k 1
  echo "-- a volume of ${VOLUME:-2g}"
  "$BIXI" bench volume --volume-size "${VOLUME:-2g}" --nbd "$NBD" --secs "$SECS"
  attach
  sleep $(( began + 30 > SECONDS ? began + 30 - SECONDS : 0 ))
  awk '/VmRSS/ { printf "-- resident memory %d MB, %d s after start\n", $2 / 1024, '"$(( SECONDS - began ))"' }' "/proc/$server/status"
  stop
done
