# The VMs of the cluster that HOLDFAST_HOSTS and HOLDFAST_TOKEN_FILE name.
plugin: holdfast.cluster.vms
