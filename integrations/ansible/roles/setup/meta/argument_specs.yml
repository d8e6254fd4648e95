argument_specs:
  main:
    short_description: Turn fresh Debian hosts into a Holdfast cluster
    description:
      - Installs the package, creates a cluster or joins the existing one, and starts the daemon and the guard.
      - A host that is a member already keeps its package, its settings and its disks. The role only starts its units.
    options:
      holdfast_address:
        description: The IP address at which the other hosts reach this host.
        type: str
        required: true
      holdfast_disks:
        description: Block devices, or files with their size, such as C(/srv/disk0:100G).
        type: list
        elements: str
        default: []
      holdfast_hosts:
        description:
          - The inventory names of all hosts of the cluster, also of those that are not in this play.
          - Defaults to the group C(holdfast).
        type: list
        elements: str
      holdfast_package:
        description: The path of the package file on the controller. If it is empty, apt's sources must offer the package.
        type: str
        default: ""
      holdfast_cluster_name:
        description: The name of a new cluster.
        type: str
        default: holdfast
      holdfast_host_name:
        description: The name of this host in the cluster. If it is empty, the system's hostname is used.
        type: str
        default: ""
      holdfast_management_address:
        description: The IP address for the console and the API. If it is empty, they use C(holdfast_address).
        type: str
        default: ""
      holdfast_wipe_disks:
        description: Destroy the data on the disks of a new host. Otherwise a disk that holds data is refused.
        type: bool
        default: false
      holdfast_tie_breaker:
        description: Join as the third vote for two hosts, without disks and VMs.
        type: bool
        default: false
      holdfast_guard_accept:
        description:
          - Paths of your own files, such as ssh keys and sudo rules, whose findings the guard accepts on a new host.
          - Critical findings, and findings on a member of the cluster, are never accepted.
        type: list
        elements: str
        default: []
      holdfast_wait_seconds:
        description: The time for which the role waits for a daemon and its disks.
        type: int
        default: 300
