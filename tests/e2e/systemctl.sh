#!/bin/sh
# Stands in for systemctl in test_rolling_upgrade.py. A unit is a directory below $UNITS with a script `start`.
for unit; do :; done
cd "$UNITS/$unit" || exit 5
pid=$(cat pid 2>/dev/null) || pid=0
runs() { [ "$(readlink "/proc/$pid/cwd")" = "$(pwd -P)" ]; }
stop() {
    if runs; then kill "$pid"; fi
    while runs; do sleep 0.05; done
}

case $1 in
show) if runs; then echo "$pid"; else echo 0; fi ;;
stop) stop ;;
restart)
    stop
    echo "$unit" >>../restarts
    sh start </dev/null >>server.log 2>&1 &
    pid=$!
    echo "$pid" >pid
    # As with Type=exec, a start is complete when the program is executed.
    while runs && ! [ "/proc/$pid/exe" -ef bixi ]; do sleep 0.05; done
    ;;
esac
