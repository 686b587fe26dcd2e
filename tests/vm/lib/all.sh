# shellcheck shell=bash source-path=SCRIPTDIR source-path=SCRIPTDIR/..
# Loads the helpers and the checks. The checks run in the order in which they are loaded.

source "$(dirname "${BASH_SOURCE[0]}")/settings.sh"
source "$SUITE/lib/registry.sh"
source "$SUITE/lib/images.sh"
source "$SUITE/lib/payload.sh"
source "$SUITE/lib/assertions.sh"
source "$SUITE/lib/machines.sh"
source "$SUITE/lib/cluster.sh"

source "$SUITE/checks/hosts.sh"
source "$SUITE/checks/memory.sh"
source "$SUITE/checks/servers.sh"
# These groups share one cluster. It starts on the previous release, so the upgrade comes first.
source "$SUITE/checks/install.sh"
source "$SUITE/checks/network.sh"
source "$SUITE/checks/nfs.sh"
source "$SUITE/checks/power.sh"
source "$SUITE/checks/arm64.sh"
