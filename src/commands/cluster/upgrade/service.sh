# Runs on a node, as root, for `bixi cluster upgrade`: sh -c THIS bixi VERB UNIT [DIR | PROGRAM [SHA256]]
# PROGRAM is replaced by a rename, so a crash leaves the old file or the new one.
set -eu
verb=$1 unit=$2 program=${3:-} wanted=${4:-}

fail() { echo "$1" >&2; exit 1; }
digest() { sha256sum <"$1" | cut -d' ' -f1; }
find_process() {
    pid=$(systemctl show --property MainPID --value -- "$unit")
    [ "${pid:-0}" != 0 ] || fail "systemd does not run $unit"
}
switch() {
    sync "$program.new"
    mv -f "$program.new" "$program"
    systemctl reset-failed -- "$unit" || true
    systemctl restart -- "$unit"
}

case $verb in
verify)
    dir=$3
    find_process
    for open in "/proc/$pid/fd"/*; do
        if [ "$open" -ef "$dir/lock" ]; then exit 0; fi
    done
    fail "$unit does not serve $dir"
    ;;
inspect)
    find_process
    path=$(readlink -v "/proc/$pid/exe")
    printf '%s\n' "$pid" "$(digest "/proc/$pid/exe")" "${path% (deleted)}"
    ;;
stage)
    trap 'rm -f "$program.new"' EXIT
    cat >"$program.new"
    [ "$(digest "$program.new")" = "$wanted" ] || fail "the program arrived damaged"
    chmod 755 "$program.new"
    "$program.new" --version | grep -q '^bixi ' || fail "the new program does not run here"
    # From the process, because a package may have replaced the file already.
    find_process
    install -m 755 "/proc/$pid/exe" "$program.previous"
    sync "$program.previous"
    trap - EXIT
    ;;
switch)
    switch
    ;;
restore)
    install -m 755 "$program.previous" "$program.new"
    switch
    ;;
esac
