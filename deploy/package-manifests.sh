#!/usr/bin/env bash
# Writes the Homebrew formula dist/defib.rb and the krew manifest dist/defib-krew.yaml for the archives in dist/. They
# refer to the files of the release vVERSION in the given repository.
#
# Usage: package-manifests.sh VERSION REPOSITORY_URL
set -euo pipefail
cd "$(dirname "$0")/../dist"

version=$1 repository=${2%/}
summary="Diagnose and repair Kubernetes control plane outages"

# Each prints a property of the archive for the Rust target $1.
archive_name() { echo "defib-$1-v$version.tar.gz"; }
archive_url() { echo "$repository/releases/download/v$version/$(archive_name "$1")"; }
archive_sha256() { sha256sum "$(archive_name "$1")" | cut -d ' ' -f 1; }

# Takes Homebrew's name for an operating system, and the end of its Rust targets.
formula_platform() {
  local cpu
  [ -e "$(archive_name "x86_64-$2")" ] || return 0
  echo "  on_$1 do"
  for cpu in arm:aarch64 intel:x86_64; do
    printf '    on_%s do\n      url "%s"\n      sha256 "%s"\n    end\n' \
      "${cpu%:*}" "$(archive_url "${cpu#*:}-$2")" "$(archive_sha256 "${cpu#*:}-$2")"
  done
  printf '  end\n\n'
}

# Takes Go's name for an operating system, and the end of its Rust targets.
krew_platforms() {
  local cpu
  [ -e "$(archive_name "x86_64-$2")" ] || return 0
  for cpu in arm64:aarch64 amd64:x86_64; do
    cat <<END
    - selector:
        matchLabels: { os: $1, arch: ${cpu%:*} }
      uri: $(archive_url "${cpu#*:}-$2")
      sha256: $(archive_sha256 "${cpu#*:}-$2")
      files:
        - { from: "defib-*/*", to: . }
      bin: defib
END
  done
}

[ -e "$(archive_name x86_64-unknown-linux-musl)" ] || { echo "dist has no archives of version $version" >&2; exit 1; }

{
  cat <<END
class Defib < Formula
  desc "$summary"
  homepage "$repository"
  version "$version"
  license "Apache-2.0"

END
  formula_platform macos apple-darwin
  formula_platform linux unknown-linux-musl
  cat <<'END'
  def install
    bin.install "defib"
    bin.install_symlink "defib" => "kubectl-defib"
    generate_completions_from_executable(bin/"defib", "completions")
  end

  test do
    assert_match "SIMULATION", shell_output("#{bin}/defib rehearse --speed max")
  end
end
END
} > defib.rb

{
  cat <<END
apiVersion: krew.googlecontainertools.github.com/v1alpha2
kind: Plugin
metadata:
  name: defib
spec:
  version: v$version
  homepage: $repository
  shortDescription: Find the cause of a control plane outage
  description: |
    Checks etcd, the API servers and the control plane endpoint with your
    kubeconfig, and shows the root cause of an outage and how to fix it.
  platforms:
END
  krew_platforms darwin apple-darwin
  krew_platforms linux unknown-linux-musl
} > defib-krew.yaml
