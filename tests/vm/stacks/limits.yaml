x-box: &box {image: toolbox, network_mode: none, mem_limit: 64m}
services:
  plain:
    <<: *box
    mem_reservation: 32m
    cpus: 0.5
    cpu_shares: 512
    cpuset: "0"
    pids_limit: 50
    blkio_config: {weight: 300}
  equal: {<<: *box, memswap_limit: 64m, userns_mode: auto}
  more: {<<: *box, memswap_limit: 65m}
  unlimited: {<<: *box, memswap_limit: -1}
