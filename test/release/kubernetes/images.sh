#!/usr/bin/env bash
# images.sh BASE TAG...
#
# Builds the folder TAG into the image pyralog:TAG in TAG.tar, and writes pause.tar, without a registry.
# BASE is the archive of a Debian root file system. Run it as root, in a mount namespace of its own.
set -eu

for path in /run /var/lib /var/cache /var/tmp; do mount -t tmpfs none $path; done
buildah() {
  BUILDAH_ISOLATION=chroot command buildah --root /var/lib/images --storage-driver vfs "$@" > /dev/null
}

buildah from --name base scratch
buildah add base "$1" /
buildah commit --quiet base base
buildah config --entrypoint '["/bin/sleep", "infinity"]' base
buildah commit --quiet --rm base docker-archive:pause.tar:pause:1

for tag in "${@:2}"; do
  buildah build --quiet --format docker --pull-never --tag "docker-archive:$tag.tar:pyralog:$tag" \
    --build-arg BASE=localhost/base --build-arg "TARGETARCH=$(dpkg --print-architecture)" "$tag"
done
