# Creates four machines on one bridge, for deployment.test.ts. Machine 0 is the operator's own, and
# machines 1 to 3 have the addresses 10.0.0.N. Each has its own /etc, /var/lib and /usr/local/bin.
set -eu
ip link add machines up type bridge
for n in 0 1 2 3; do
  mkdir "$n"
  unshare --net --mount sleep infinity > /dev/null 2>&1 &
  echo $! > "$n/pid"
  until [ "$(cat /proc/$!/comm)" = sleep ]; do sleep 0.05; done
  ip link add "machine$n" up master machines type veth peer name eth0 netns $!
  nsenter --target=$! --net --mount sh -ec "
    cd '$PWD/$n'
    ip link set lo up; ip link set eth0 up; ip address add 10.0.0.$((n ? n : 100))/24 dev eth0
    cp -a /etc own-etc; mount --bind own-etc /etc
    for path in /var/lib /var/log /usr/local/bin; do mount -t tmpfs -o mode=755 none \$path; done
    printf '10.0.0.%s\n' '1 a.example.com' '2 b.example.com' '3 c.example.com' >> /etc/hosts
    mkdir -p /etc/systemd/system; cp ../systemctl /usr/local/bin"
done
