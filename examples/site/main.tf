# A small site for the demo cluster. README.md says how to apply it.

terraform {
  required_providers {
    holdfast = { source = "holdfast.local/holdfast/holdfast" }
  }
}

# The addresses, the cluster's ID, the CA certificate and the token come from the environment.
provider "holdfast" {}

variable "backup_folder" {
  description = "A folder in which every host may keep backups."
  type        = string
}

# The demo's guests have no bridge, and use the built-in network. This one shows how a VLAN is declared.
resource "holdfast_network" "office" {
  name   = "office"
  bridge = "br-office"
  vlan   = 20
}

# The template gets the hardware and the disks of this VM. The demo has the image `tiny`.
resource "holdfast_vm" "original" {
  name    = "app-original"
  image   = "tiny"
  memory  = "256M"
  running = false
}

resource "holdfast_image" "template" {
  name    = "app-v1"
  from_vm = holdfast_vm.original.name
}

resource "holdfast_vm" "app" {
  for_each = toset(["app-a", "app-b"])
  name     = each.key
  image    = holdfast_image.template.name
  tags     = ["app"]

  disk "data" {
    size = "64M"
  }

  interface {
    network = "user"
  }
}

resource "holdfast_rule" "app" {
  name = "app-apart"
  kind = "apart"
  tags = ["app"]
}

resource "holdfast_backup_target" "folder" {
  name     = "folder"
  location = var.backup_folder
  password = "only for the demo"
  create   = true
}

resource "holdfast_backup_policy" "nightly" {
  name   = "nightly"
  target = holdfast_backup_target.folder.name
  tags   = ["app"]

  schedule {
    offset_seconds = 9000 # 02:30
    keep_daily     = 7
  }
}
