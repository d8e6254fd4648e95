# The VMs of the cluster that HOLDFAST_ADDRESSES and HOLDFAST_TOKEN_FILE name.
plugin: holdfast.cluster.vms
