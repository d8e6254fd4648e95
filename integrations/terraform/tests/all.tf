# Every resource and some data sources. story.py edits this text.

variable "folder" { type = string }

resource "holdfast_image" "own" {
  name   = "own"
  source = "${var.folder}/tiny.img"
}

resource "holdfast_network" "vlan" {
  name   = "vlan"
  bridge = "br0"
  vlan   = 20
}

resource "holdfast_volume" "archive" {
  name = "archive"
  size = "4M"
}

resource "holdfast_vm" "db" {
  name      = "db"
  image     = holdfast_image.own.name
  memory    = "128M"
  disk_size = "32M"
  tags      = ["prod"]
  running   = false

  disk "data" { size = "8M" }
  disk "archive" { volume = holdfast_volume.archive.name }

  interface {
    network = holdfast_network.vlan.name
    rate    = 1000000
    allow   = ["dhcp-server"]
  }

  cloud_init {
    user_data = "#cloud-config\npackages: []\n"
    ip        = "192.0.2.10/24"
  }
}

data "holdfast_hosts" "all" {}

resource "holdfast_rule" "pin" {
  name   = "pin"
  kind   = "only-on"
  tags   = ["prod"]
  hosts  = slice(data.holdfast_hosts.all.names, 0, 2)
  strict = false
}

resource "holdfast_backup_target" "nas" {
  name             = "nas"
  location         = "${var.folder}/nas"
  password         = "repository secret"
  create           = true
  bytes_per_second = "1M"
}

resource "holdfast_backup_policy" "hourly" {
  name   = "hourly"
  target = holdfast_backup_target.nas.name
  tags   = ["precious"]

  schedule { keep_daily = 7 }
  rehearse { every_seconds = 86400 }
}

resource "holdfast_user" "ann" {
  name     = "ann"
  password = "correct horse staples a battery"
}

resource "holdfast_grant" "ann" {
  user = holdfast_user.ann.name
  role = "operator"
  tag  = "prod"
}

data "holdfast_vm" "db" { name = holdfast_vm.db.name }
data "holdfast_volume" "archive" { name = holdfast_volume.archive.name }
data "holdfast_network" "vlan" { name = holdfast_network.vlan.name }
data "holdfast_grant" "ann" { id = holdfast_grant.ann.id }
data "holdfast_backup_policy" "hourly" { name = holdfast_backup_policy.hourly.name }

output "seen" {
  value = [
    data.holdfast_vm.db.name,
    data.holdfast_vm.db.state,
    data.holdfast_vm.db.disk.data.size,
    data.holdfast_volume.archive.copies,
    data.holdfast_network.vlan.trunk,
    data.holdfast_grant.ann.role,
    data.holdfast_backup_policy.hourly.schedule.keep,
  ]
}
