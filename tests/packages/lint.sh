# shellcheck shell=bash
# Runs the slow checkers: lintian, rpm's digests, and the readers of man pages and completions.
# shellcheck source=tests/packages/lib.sh
. "${BASH_SOURCE[0]%/*}/lib.sh"

lintian --allow-root --fail-on error --tag-display-limit 3 "$RELEASE"/*.deb
rpm --dbpath "$dir/rpm" --checksig "$RELEASE"/*.rpm
for page in "$tarball"/share/man/man1/*; do
    same "groff reads ${page##*/}" "" "$(zcat "$page" | preconv -e UTF-8 | groff -man -Tutf8 -z -ww -Wbreak 2>&1)" >/dev/null
done
has "fish completes a command" "$(HOME=$dir PATH=$tarball/bin:$PATH fish --no-config -c \
    "source $tarball/share/fish/vendor_completions.d/millstream.fish; complete -C 'millstream topic cr'")" create
