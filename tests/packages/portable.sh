# shellcheck shell=bash
# Runs the tarball's binary in a root that has only glibc 2.17, and its authorities where Red Hat has them.
# shellcheck source=tests/packages/lib.sh
. "${BASH_SOURCE[0]%/*}/lib.sh"
ip link set lo up

authorities=root/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem
mkdir -p root/{bin,dev,proc,tmp} "${authorities%/*}"
cp -a "$WORK"/conda/*-linux-gnu/sysroot/lib64 root
ln -s lib64 root/lib
cp "$millstream" root/bin
cp /etc/ssl/certs/ca-certificates.crt "$authorities"
echo '127.0.0.1 localhost' >root/etc/hosts
mount_system root
old=(chroot root /bin/millstream)

has "the root has glibc 2.17" "$(chroot root /lib64/libc.so.6)" "version 2.17"
check_demo "${old[@]}"
start_node node.log "${old[@]}" up --data-dir /data
produce "${old[@]}"
check_records "a node serves records" "${old[@]}"
stop_node
check_authorities "$authorities" "${old[@]}"
