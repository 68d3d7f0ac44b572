# shellcheck shell=sh
# Keeps adding rows to a file of its own, and reports the number of rows in every file of the volume to ledger.py. A row
# is synced, and acknowledged when its report arrives. Dozens of writers share two cores, so each starts few processes.
trap exit TERM
cd /data || exit
run=run-$(head -c 8 /proc/sys/kernel/random/uuid)
name=$(hostname)
while echo row >>"$run" && sync "$run" .; do
    # shellcheck disable=SC2046 # The files become the words of one line.
    echo "$DATA $name $run" $(grep -Hc . -- *)
    sleep 2
done | nc 10.0.0.1 9000 &
wait
