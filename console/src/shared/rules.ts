// Made by types.mjs of docs/openapi.json.
import type { Danger } from "./danger.js";
import type { VmSettings } from "./types.js";

export const DEFAULTS = {"backup_target":"default","boot_time":"5m","bus":"virtio","chunk_size":"1 MiB","copies":"3, or the number of hosts if that is smaller; a tie-breaker does not count","cpu_model":"cluster","cpus":"1","freeze_time":"10s","freezes":"on","groups_claim":"groups","ha":"on","interval":"24h","login_scopes":"those that the provider offers of profile, email, groups","memory":"1 GiB","min_severity":"warning","model":"virtio","mute_time":"4h","name_claim":"preferred_username","network":"user","physical_block_size":"4096","pool":"default","readiness":"running","reboot_time":"30m","reboots":"if-needed","role":"viewer","shutdown_deadline":"5m","shutdown_wait":"10m","start_wait":"5m","stats_hours":"1"};
export const NEW_SETTINGS: VmSettings = {"boot":["disk","cdrom"],"cdroms":[],"cores_per_socket":0,"cpu":"cluster","cpus":1,"freeze":true,"high_availability":true,"memory":1073741824,"physical_block_size":4096,"priority":0,"secure_boot":false,"tpm":false,"uefi":false,"windows":false};
export const WINDOWS: { settings: VmSettings; bus: string; model: string } = {"bus":"sata","model":"e1000e","settings":{"boot":["disk","cdrom"],"cdroms":[],"cores_per_socket":0,"cpu":"cluster","cpus":2,"freeze":true,"high_availability":true,"memory":4294967296,"physical_block_size":4096,"priority":0,"secure_boot":true,"tpm":true,"uefi":true,"windows":true}};
export const DANGERS: Record<string, Danger[]> = {
  "POST /admin-token": [{"harm":"disruptive","warning":"All copies of the admin token stop working.","when":"always"},{"field":"all","harm":"disruptive","value":"true","warning":"All named tokens, passwords and login providers stop working too.","when":"field"}],
  "DELETE /alarm-targets/{target}": [{"harm":"disruptive","warning":"Target {target} will get no more notifications.","when":"always"}],
  "DELETE /api-tokens/{token}": [{"harm":"disruptive","warning":"Requests with token {token} will be refused.","when":"always"}],
  "POST /backup-policies": [{"harm":"irreversible","warning":"","when":"losses"}],
  "DELETE /backup-policies/{name}": [{"harm":"disruptive","warning":"Policy {name} makes no more backups.","when":"always"},{"harm":"irreversible","warning":"","when":"losses"}],
  "PUT /backup-policies/{name}": [{"harm":"irreversible","warning":"","when":"losses"}],
  "DELETE /backup-targets/{target}": [{"harm":"disruptive","warning":"The cluster forgets target {target} and its password. You need that password to read its backups again.","when":"always"},{"harm":"irreversible","warning":"","when":"losses"}],
  "PATCH /backup-targets/{target}": [{"harm":"irreversible","warning":"","when":"losses"}],
  "POST /backup-targets/{target}/adopt": [{"harm":"irreversible","warning":"","when":"losses"}],
  "DELETE /backup-targets/{target}/backups/{backup}": [{"harm":"irreversible","warning":"The backup is deleted permanently from target {target}.","when":"always"}],
  "POST /backup-targets/{target}/backups/{backup}/restore": [{"field":"in_place","harm":"disruptive","value":"true","warning":"The backup overwrites the disks. A snapshot keeps their current content.","when":"field"}],
  "POST /backup-targets/{target}/confirm-password": [{"harm":"disruptive","warning":"The password of target {target} is never shown again.","when":"always"}],
  "DELETE /backup-targets/{target}/vanished": [{"harm":"irreversible","warning":"The next pruning deletes the data of the backups that have vanished from target {target}.","when":"always"}],
  "DELETE /bin/{entry}": [{"harm":"irreversible","warning":"The entry of the bin is deleted permanently, with all its data.","when":"always"}],
  "DELETE /certificate": [{"harm":"disruptive","warning":"Browsers will warn, and scripts that verify the certificate will fail.","when":"always"}],
  "DELETE /chap": [{"harm":"disruptive","warning":"The initiators of each removed account lose their volumes at once.","when":"always"}],
  "PUT /chap": [{"harm":"disruptive","warning":"Initiators without a secret, or with this account's earlier one, can no longer log in.","when":"always"}],
  "PUT /cluster/shutdown": [{"harm":"disruptive","warning":"All virtual machines shut down, and all daemons stop. You need access to each host to start it again.","when":"always"}],
  "PUT /cluster/update": [{"harm":"disruptive","warning":"Each host installs all updates from its apt sources, and may reboot.","when":"always"},{"field":"allow_downtime","harm":"disruptive","value":"true","warning":"Guests that cannot migrate shut down with their host, and I/O may wait for it.","when":"field"}],
  "POST /cluster/upgrade/confirm": [{"harm":"irreversible","warning":"No host can go back to the earlier version of Holdfast.","when":"always"}],
  "POST /disks": [{"field":"wipe","harm":"irreversible","value":"true","warning":"All data on the disk is destroyed.","when":"field"}],
  "DELETE /disks/{disk}": [{"harm":"disruptive","warning":"The disk leaves the cluster. You can add it again as an empty disk.","when":"always"}],
  "POST /disks/{disk}/lost": [{"harm":"irreversible","warning":"All copies on the disk are given up, and do not return by themselves.","when":"always"},{"field":"accept_loss","harm":"irreversible","value":"true","warning":"Acknowledged writes that have no other copy are lost.","when":"field"},{"harm":"irreversible","warning":"","when":"losses"}],
  "PATCH /domains": [{"field":"spread","harm":"disruptive","value":"false","warning":"New and rebuilt copies may share a failure domain, and no memory is kept free for the loss of one.","when":"field"},{"field":"spread","harm":"disruptive","value":"true","warning":"Copies move in the background, and new VMs must leave memory for the loss of a domain.","when":"field"},{"harm":"disruptive","warning":"","when":"losses"}],
  "POST /domains/{domain}/lost": [{"harm":"irreversible","warning":"All copies in domain {domain} are given up, and do not return by themselves.","when":"always"},{"field":"accept_loss","harm":"irreversible","value":"true","warning":"Acknowledged writes that have no other copy are lost.","when":"field"},{"harm":"irreversible","warning":"","when":"losses"}],
  "DELETE /grants/{grant}": [{"harm":"disruptive","warning":"The holders of grant {grant} lose its role, and their sessions end.","when":"always"}],
  "DELETE /hosts/{host}": [{"harm":"disruptive","warning":"Host {host} leaves the cluster. It can join again as a new member.","when":"always"}],
  "PATCH /hosts/{host}": [{"harm":"disruptive","warning":"","when":"losses"}],
  "POST /hosts/{host}/confirm-off": [{"harm":"irreversible","warning":"If host {host} still runs, its VMs may be on the network twice.","when":"always"}],
  "POST /hosts/{host}/expel": [{"harm":"irreversible","warning":"Host {host} is expelled permanently, and its copies are given up.","when":"always"},{"field":"accept_loss","harm":"irreversible","value":"true","warning":"Acknowledged writes that have no other copy are lost.","when":"field"}],
  "POST /hosts/{host}/lost": [{"harm":"irreversible","warning":"All copies on host {host} are given up, and do not return by themselves.","when":"always"},{"field":"accept_loss","harm":"irreversible","value":"true","warning":"Acknowledged writes that have no other copy are lost.","when":"field"},{"harm":"irreversible","warning":"","when":"losses"}],
  "POST /hosts/{host}/stop": [{"harm":"disruptive","warning":"The daemon of host {host} stops. You can start it again only on that host.","when":"always"}],
  "DELETE /images/{image}": [{"harm":"disruptive","warning":"Image {image} is deleted. VMs that were created from it are not affected.","when":"always"},{"field":"now","harm":"irreversible","value":"true","warning":"The bin does not keep image {image}.","when":"field"}],
  "DELETE /join-tokens/{token}": [{"harm":"disruptive","warning":"No host can join with token {token} any more.","when":"always"}],
  "PUT /login-policy": [{"field":"require_totp","harm":"disruptive","value":"true","warning":"Users without a second factor can do nothing else until they have enrolled one.","when":"field"}],
  "DELETE /login-providers/{provider}": [{"harm":"disruptive","warning":"Everybody who logged in at {provider} is logged out, and its groups lose their roles.","when":"always"}],
  "DELETE /networks/{network}": [{"harm":"disruptive","warning":"Network {network} is deleted, with the bridges that Holdfast created for it.","when":"always"}],
  "PATCH /networks/{network}": [{"field":"force","harm":"disruptive","value":"true","warning":"The running guests of network {network} move at once. They are cut off if the new setting is wrong.","when":"field"}],
  "DELETE /pools/{pool}": [{"harm":"disruptive","warning":"Pool {pool} is deleted with its settings.","when":"always"}],
  "DELETE /rules/{rule}": [{"harm":"disruptive","warning":"Rule {rule} is deleted, and no longer limits where its VMs run.","when":"always"}],
  "POST /salvage": [{"harm":"irreversible","warning":"Salvaging volumes may lose acknowledged writes.","when":"always"},{"harm":"irreversible","warning":"","when":"losses"}],
  "POST /trust/reset": [{"harm":"irreversible","warning":"The old keys, tokens and passwords never work again.","when":"always"}],
  "PATCH /user-network": [{"field":"narrow_all","harm":"disruptive","value":"true","warning":"All guests on the network `user` lose their connections to private ranges that are not listed.","when":"field"}],
  "DELETE /users/{user}": [{"harm":"disruptive","warning":"User {user} loses all roles, and their sessions and join tokens end.","when":"always"}],
  "POST /vm-actions": [{"field":"action","harm":"disruptive","value":"stop","warning":"This cuts the power of the selected guests. They lose unsaved data.","when":"field"},{"field":"action","harm":"disruptive","value":"shutdown","warning":"The selected guests shut down.","when":"field"},{"field":"action","harm":"disruptive","value":"restart","warning":"The selected guests shut down and start again.","when":"field"}],
  "DELETE /vms/{vm}": [{"field":"force","harm":"disruptive","value":"true","warning":"If {vm} runs, it stops as in a power cut.","when":"field"},{"field":"now","harm":"irreversible","value":"true","warning":"Virtual machine {vm} and its own disks are deleted permanently.","when":"field"}],
  "PATCH /vms/{vm}": [{"harm":"irreversible","warning":"","when":"losses"},{"field":"lower","harm":"irreversible","value":"true","warning":"The surplus copies of the disks of {vm} are deleted.","when":"field"}],
  "PUT /vms/{vm}/copies": [{"field":"lower","harm":"irreversible","value":"true","warning":"The surplus copies of the disks of {vm} are deleted.","when":"field"}],
  "DELETE /vms/{vm}/disks/{volume}": [{"harm":"disruptive","warning":"The guest of {vm} loses access to disk {volume}.","when":"always"}],
  "DELETE /vms/{vm}/interfaces/{mac}": [{"harm":"disruptive","warning":"The guest of {vm} loses the interface {mac}.","when":"always"}],
  "POST /vms/{vm}/reset": [{"harm":"disruptive","warning":"Virtual machine {vm} is reset at once, and its guest loses unsaved data.","when":"always"}],
  "POST /vms/{vm}/restart": [{"harm":"disruptive","warning":"The guest of {vm} shuts down and starts again.","when":"always"}],
  "POST /vms/{vm}/shutdown": [{"harm":"disruptive","warning":"The guest of {vm} shuts down. The VM stays off until you start it.","when":"always"}],
  "DELETE /vms/{vm}/snapshot-schedule": [{"harm":"disruptive","warning":"The schedule takes no more snapshots. Existing ones stay.","when":"always"}],
  "PUT /vms/{vm}/snapshot-schedule": [{"harm":"irreversible","warning":"","when":"losses"}],
  "DELETE /vms/{vm}/snapshots/{snapshot}": [{"harm":"irreversible","warning":"Snapshot {snapshot} is deleted permanently.","when":"always"}],
  "POST /vms/{vm}/snapshots/{snapshot}/rollback": [{"harm":"disruptive","warning":"The data returns to the state of snapshot {snapshot}.","when":"always"}],
  "POST /vms/{vm}/stop": [{"harm":"disruptive","warning":"Virtual machine {vm} stops as in a power cut, and its guest loses unsaved data.","when":"always"}],
  "DELETE /volumes/{volume}": [{"field":"force","harm":"disruptive","value":"true","warning":"The clients of volume {volume} are disconnected.","when":"field"},{"field":"now","harm":"irreversible","value":"true","warning":"Volume {volume} is deleted permanently, with all its data.","when":"field"}],
  "PUT /volumes/{volume}/copies": [{"field":"lower","harm":"irreversible","value":"true","warning":"The surplus copies of volume {volume} are deleted.","when":"field"}],
  "DELETE /volumes/{volume}/reservations": [{"harm":"irreversible","warning":"Volume {volume} loses its reservation and all keys. Clients that were fenced can write again, and clients that watch their key may reboot.","when":"always"}],
  "POST /volumes/{volume}/resolve": [{"harm":"irreversible","warning":"Where the copies of volume {volume} differ, all but those on the chosen host are discarded.","when":"always"}],
  "POST /volumes/{volume}/salvage": [{"harm":"irreversible","warning":"Salvaging volume {volume} may lose acknowledged writes.","when":"always"},{"harm":"irreversible","warning":"","when":"losses"}],
  "DELETE /volumes/{volume}/snapshot-schedule": [{"harm":"disruptive","warning":"The schedule takes no more snapshots. Existing ones stay.","when":"always"}],
  "PUT /volumes/{volume}/snapshot-schedule": [{"harm":"irreversible","warning":"","when":"losses"}],
  "DELETE /volumes/{volume}/snapshots/{snapshot}": [{"harm":"irreversible","warning":"Snapshot {snapshot} is deleted permanently.","when":"always"}],
  "POST /volumes/{volume}/snapshots/{snapshot}/rollback": [{"harm":"disruptive","warning":"The data returns to the state of snapshot {snapshot}.","when":"always"}],
};
export const TAG_FIELDS = {
  "POST /backup-targets/{target}/backups": ["name"],
  "POST /backup-targets/{target}/backups/{backup}/restore": ["in_place","accept_loss","force"],
  "POST /backups/{name}/rehearsals/{target}": ["wait_seconds"],
  "POST /vm-actions": ["action","names","tags"],
  "POST /vm-batch": ["names","work"],
  "PATCH /vms/{vm}": ["cpus","cores_per_socket","cpu","memory","uefi","secure_boot","tpm","windows","boot","physical_block_size","freeze","upgrade_hardware","note"],
  "POST /vms/{vm}/disks": ["size","bus"],
  "PATCH /vms/{vm}/disks/{volume}": ["bus","boot_first"],
  "POST /vms/{vm}/freeze": ["seconds"],
  "POST /vms/{vm}/migrate": ["host"],
  "POST /vms/{vm}/snapshots": ["name","description"],
  "POST /vms/{vm}/snapshots/{snapshot}/rollback": ["restart","force","partial"],
  "POST /volumes/{volume}/resize": ["size"],
};
export type TagRoute =
  | "GET /alarms"
  | "GET /alarms/{alarm}"
  | "POST /alarms/{alarm}/acknowledge"
  | "GET /backup-targets"
  | "GET /backup-targets/{target}"
  | "GET /backup-targets/{target}/backups"
  | "POST /backup-targets/{target}/backups"
  | "GET /backup-targets/{target}/backups/{backup}/files"
  | "GET /backup-targets/{target}/backups/{backup}/nbd"
  | "POST /backup-targets/{target}/backups/{backup}/restore"
  | "GET /backups"
  | "POST /backups/{name}/rehearsals/{target}"
  | "GET /backups/{name}/rehearsals/{target}/screen"
  | "GET /bin"
  | "POST /bin/{entry}/restore"
  | "GET /events"
  | "GET /events/follow"
  | "GET /held-space"
  | "GET /hosts"
  | "POST /logout"
  | "GET /me"
  | "PUT /me/password"
  | "POST /me/totp-secret"
  | "POST /me/totp/disable"
  | "POST /me/totp/enable"
  | "GET /stats/{object}"
  | "GET /summary/vms"
  | "GET /tasks"
  | "DELETE /tasks/{task}"
  | "GET /tasks/{task}"
  | "POST /vm-actions"
  | "DELETE /vm-batch"
  | "GET /vm-batch"
  | "POST /vm-batch"
  | "GET /vms"
  | "DELETE /vms/{vm}"
  | "GET /vms/{vm}"
  | "PATCH /vms/{vm}"
  | "GET /vms/{vm}/console"
  | "POST /vms/{vm}/disks"
  | "DELETE /vms/{vm}/disks/{volume}"
  | "PATCH /vms/{vm}/disks/{volume}"
  | "POST /vms/{vm}/freeze"
  | "POST /vms/{vm}/migrate"
  | "POST /vms/{vm}/reset"
  | "POST /vms/{vm}/restart"
  | "GET /vms/{vm}/screen"
  | "POST /vms/{vm}/shutdown"
  | "GET /vms/{vm}/snapshots"
  | "POST /vms/{vm}/snapshots"
  | "DELETE /vms/{vm}/snapshots/{snapshot}"
  | "POST /vms/{vm}/snapshots/{snapshot}/rollback"
  | "POST /vms/{vm}/start"
  | "POST /vms/{vm}/stop"
  | "POST /vms/{vm}/thaw"
  | "GET /vms/{vm}/thumbnail"
  | "GET /volumes"
  | "GET /volumes/{volume}"
  | "GET /volumes/{volume}/losses"
  | "POST /volumes/{volume}/resize"
  | "GET /watch"
  | "GET /why/{object}";
export type Collection = "admin-token" | "alarm-targets" | "alarms" | "api-tokens" | "backup-policies" | "backup-targets" | "backups" | "bin" | "certificate" | "chap" | "cluster-test" | "cluster" | "cpus" | "credentials" | "diagnosis" | "disks" | "domains" | "events" | "grants" | "ha" | "held-space" | "hosts" | "images" | "import-fingerprints" | "import-plans" | "imports" | "join" | "join-tokens" | "login" | "login-links" | "login-options" | "login-policy" | "login-providers" | "logout" | "me" | "mutes" | "network-check" | "networks" | "pools" | "rules" | "salvage" | "stats" | "status" | "summary" | "tasks" | "trust" | "uploads" | "user-network" | "users" | "vm-actions" | "vm-balance" | "vm-batch" | "vms" | "volumes" | "watch" | "why";
