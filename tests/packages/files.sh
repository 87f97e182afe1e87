# shellcheck shell=bash
# Checks the files of a release without installing them: checksums, tarball, SBOM, and the contents of both packages.
# shellcheck source=tests/packages/lib.sh
. "${BASH_SOURCE[0]%/*}/lib.sh"
doc=$tarball/share/doc/millstream

same "each file has a correct checksum" "$(cd "$RELEASE" && printf '%s: OK\n' millstream*)" \
    "$(cd "$RELEASE" && sha256sum --check SHA256SUMS)"
same "all files of the tarball have the commit's time" "$(git -c safe.directory='*' -C "$repository" log -1 --format=%ct \
    "$(jq -r '.metadata.properties[0].value' "$doc/sbom.cdx.json")")" "$(find "$tarball" -type f -printf '%Ts\n' | sort -u)"

commands=$("$millstream" --help | sed -n '/^Commands:/,/^$/s/^  \([a-z-]\+\) .*/\1/p' | grep -vx help)
for command in $commands topic-create; do
    has "man millstream-$command" "$(zcat "$tarball/share/man/man1/millstream-$command.1.gz")" ".SH SYNOPSIS" >/dev/null
done
has "a man page shows options" "$(zcat "$tarball/share/man/man1/millstream-up.1.gz" | groff -man -Tascii -P -cbou)" "--data-dir"
# shellcheck disable=SC2016 # the inner shell expands it
same "bash completes a command" create "$(bash -c '. "$0"; COMP_WORDS=(millstream topic cr); COMP_CWORD=2
    _millstream millstream cr topic; echo "${COMPREPLY[@]}"' "$tarball/share/bash-completion/completions/millstream")"
zsh -n "$tarball/share/zsh/site-functions/_millstream"

python3 - "$RELEASE"/*.cdx.json <<'END'
import sys
from cyclonedx.schema import SchemaVersion
from cyclonedx.validation.json import JsonStrictValidator
for path in sys.argv[1:]:
    error = JsonStrictValidator(SchemaVersion.V1_6).validate_str(open(path, encoding="utf-8").read())
    assert error is None, f"{path}: {error}"
END
places() { jq -r --arg name "$1" '[.components[] | select(.name == $name) | .properties[].value] | unique | join(" ")' "${2:-$doc/sbom.cdx.json}"; }
for expected in wasmtime:binary librdkafka:binary zlib:binary jaq-core:plugins preact:console proptest: windows-sys:; do
    same "the SBOM places $expected" "${expected#*:}" "$(places "${expected%:*}")"
done
same "the image's SBOM has its packages" image "$(places libc6 "$(echo "$RELEASE"/*-image.cdx.json)")"
same "the SBOM has OpenSSL if it is inside" "$([[ $(readelf -d "$millstream") == *libssl* ]] || echo 1)" \
    "$(jq '[.components[] | select(.purl // "" | startswith("pkg:generic/openssl@3."))] | length | select(. > 0)' "$doc/sbom.cdx.json")"
same "each library of the SBOM has a license text" "" "$(comm -23 \
    <(jq -r '.components[] | select(.purl) | .name' "$doc/sbom.cdx.json" | sort -u) \
    <(cut -d ' ' -f 1 "$doc/THIRD-PARTY-LICENSES.txt" | sort -u))"

dpkg-deb --raw-extract "$RELEASE"/*.deb deb
cmp deb/usr/bin/millstream "$millstream"
same "dpkg keeps the configuration" /etc/millstream/server.properties "$(cat deb/DEBIAN/conffiles)"
has "the .deb needs the binary's glibc" "$(cat deb/DEBIAN/control)" "libc6 (>= 2."
query() { rpm --dbpath "$dir/rpm" --query --package "$@" "$RELEASE"/*.rpm; }
has "rpm keeps the configuration" "$(query --queryformat '[%{FILENAMES} %{FILEFLAGS:fflags} %{FILEGROUPNAME}\n]')" \
    "/etc/millstream/server.properties cn millstream"
has "the .rpm needs the binary's glibc" "$(query --requires)" "libc.so.6(GLIBC_2."
same "no package owns the data" "" "$({ query --list; find deb; } | grep /var/ || true)"

# verify checks that the program exists, and reads the units beside this one.
mkdir unit
sed "s|=/usr/bin/millstream|=$millstream|" deb/usr/lib/systemd/system/millstream.service >unit/millstream.service
same "systemd accepts the unit" "" "$(systemd-analyze verify --man=no unit/millstream.service 2>&1 | grep millstream || true)"
systemd-analyze security --offline=true --threshold=25 unit/millstream.service | tail -1

refusal() { "$repository/packaging/release" "$@" 2>&1 || true; }
has "a release overwrites no files" "$(refusal --binary "$millstream" --out "$RELEASE")" "is not empty"
has "another program is refused" "$(refusal --binary /bin/true --out out)" "this commit has version"
