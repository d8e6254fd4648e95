// The `holdfast` command for each request that a form sends. The first pattern that covers all fields of a request is used.
//
//     word, !--flag       appears as it is
//     $1                  the name at the first * of the route
//     <field>, [field]    a required and an optional argument
//     field=value         a condition; the value * accepts anything
//     --some-flag         an option for the field some_flag; it is omitted if the value is false or empty
//     --flag=a.b          an option for another field, here a nested one
//     --flag/--no-flag    the same, with a second option for a value that is false, zero or empty
//     --flag:format       a value in one of the formats of command.ts; a secret must have the format `file`
//     --flag?text         the text replaces a missing value
//
// Add an example for each new pattern and option to tests/tests/operator/console_commands.txt.

const SETTINGS = `--cpus --memory:size --cores-per-socket --cpu --physical-block-size --cdrom/--no-cdrom=cdroms:each --boot --priority
  --ha/--no-ha=high_availability --windows/--no-windows --uefi/--no-uefi --secure-boot/--no-secure-boot --tpm/--no-tpm --freeze/--no-freeze --overcommit`;
const NEW_VM = `--disk=disk_size:size ${SETTINGS} --copies --pool --network=networks:each --compatible/--no-compatible --tags`;
const CLOUD_INIT = `--user=cloud_init.user --ssh-key=cloud_init.ssh_keys:file --user-data=cloud_init.user_data:file --ip=cloud_init.ip
  --gateway=cloud_init.gateway --name-servers=cloud_init.name_servers`;

/** Returns the options of a schedule whose fields begin with `at`. `none` ends each rule that the request lacks. */
const schedule = (at: string, none = "") => `--every=${at}every_seconds:time --at=${at}offset_seconds:clock --zone=${at}zone${none && "?UTC"}
  ${["keep", "keep_daily", "keep_weekly", "keep_monthly", "keep_yearly"].map((rule) => `--${rule.replace("_", "-")}=${at}${rule}${none}`).join(" ")}`;
const REHEARSAL = "--rehearse-wait=rehearse.wait_seconds:time --rehearse=rehearse.every_seconds:time";
const POLICY_CHANGE = `name=* --target --volumes:exact --images:exact --exclude-disks:exact ${schedule("schedule.", "?0")} ${REHEARSAL}?off`;

const CREDENTIALS = `--password-file=password:file --access-key=credentials.access-key --secret-key-file=credentials.secret-key:file --region=credentials.region
  --rest-user=credentials.rest-user --rest-password-file=credentials.rest-password:file --ssh-key=credentials.key-file --known-hosts=credentials.known-hosts-file`;
const LIMITS = "--bandwidth=bytes_per_second:size --check-limit=check_bytes:size";
const RULE = "--tags --strict";

/** Returns the routes that VMs and volumes share. */
const shared = (noun: "vm" | "volume", rollback: string, clone: string) => ({
  [`POST /${noun}s/*/snapshots`]: `${noun} snapshot create $1 [name] --description`,
  [`DELETE /${noun}s/*/snapshots/*`]: `${noun} snapshot rm $1 $2`,
  [`POST /${noun}s/*/snapshots/*/rollback`]: `${noun} rollback $1 $2 --force ${rollback}`,
  [`PUT /${noun}s/*/snapshot-schedule`]: `${noun} snapshot-schedule set $1 ${schedule("", "?0")}`,
  [`DELETE /${noun}s/*/snapshot-schedule`]: `${noun} snapshot-schedule rm $1`,
  [`POST /${noun}s/*/clone`]: [`${noun} clone $1 <name> --copies ${clone}`, `${noun} clone $1@<snapshot> <name> --copies ${clone}`],
  // The command asks before it lowers the number.
  [`PUT /${noun}s/*/copies`]: `${noun} set $1 --copies lower=*`,
  [`DELETE /${noun}s/*`]: `${noun} rm $1 --force --now`,
});

export const COMMANDS: Record<string, string | string[]> = {
  "POST /vms": [
    `vm create [image] <name> stopped=true ${NEW_VM} ${CLOUD_INIT}`,
    `vm run <image> <name> stopped=* ${NEW_VM} ${CLOUD_INIT}`,
    `vm create <name> stopped=* cdroms=undefined ${NEW_VM} && holdfast vm start <name>`,
    `vm install <name> stopped=* ${NEW_VM}`,
  ],
  "PATCH /vms/*": [
    "vm rename $1 <name> --force",
    `vm set $1 ${SETTINGS} --add-tags --remove-tags --note:exact --after/--no-after --wait=wait_seconds:time --ready --ready-delay/--no-ready-delay=ready_delay_seconds:time`,
  ],
  "POST /vms/*/restart": "vm restart $1",
  "POST /vms/*/reset": "vm reset $1",
  "POST /vms/*/stop": "vm stop $1",
  "POST /vms/*/migrate": "vm migrate $1 --to=host",
  "POST /vms/*/disks": ["vm disk add $1 !--volume <volume> --bus", "vm disk add $1 !--size <size:size> --bus"],
  "PATCH /vms/*/disks/*": "vm disk set $1 $2 --bus --boot-first --iops-limit --bandwidth-limit:size",
  "DELETE /vms/*/disks/*": "vm disk rm $1 $2",
  "POST /vms/*/interfaces": "vm interface add $1 <network> --model",
  "PATCH /vms/*/interfaces/*": "vm interface set $1 $2 --network --model --rate/--no-rate:rate --allow --deny --down/--up",
  "DELETE /vms/*/interfaces/*": "vm interface rm $1 $2",
  "POST /vm-actions": ["start", "shutdown", "stop", "restart"].map((verb) => `vm ${verb} action=${verb} <names>`),
  "PUT /vm-balance/request": "vm rebalance",
  "PATCH /vm-balance": "vm rebalance --automatic/--no-automatic",
  "POST /import-plans": `vm import <source> !--dry-run --only:each --tag=tags --warm --prepare --pool --copies --memory=settings.memory:size
    --bus=disk_bus --model=interface_model --new-identity --accept-unclean --overcommit`,
  ...shared("vm", "--restart --partial", "--partial"),

  "POST /volumes": "volume create <name> --size:size --copies --pool",
  "POST /volumes/*/resize": "volume resize $1 --size:size",
  "PATCH /volumes/*/clients": "volume set $1 --clients:exact",
  "POST /volumes/*/flatten": "volume flatten $1",
  "POST /volumes/*/resolve": "volume resolve $1 --keep",
  "POST /volumes/*/salvage": "volume salvage $1",
  "POST /salvage": "volume salvage !--all",
  "DELETE /volumes/*/reservations": "volume unreserve $1",
  ...shared("volume", "", ""),
  "POST /bin/*/restore": "bin restore $1 --as=name --new-identity --force",
  "DELETE /bin/*": "bin rm $1",

  "POST /images": "image add <name> [source] --upload --from-vm --kind --checksum --pool",
  "PATCH /images/*": "image set $1 --kind",
  "DELETE /images/*": "image rm $1 --now",
  "POST /networks": ["bridge", "uplink"].map((link) => `network add <name> !--${link} <${link}> --vlan --trunk`),
  "PATCH /user-network": ["network set user --add-ranges --remove-ranges", "network set user --narrow --narrow-all"],
  "PATCH /networks/*": ["network set $1 --bridge --uplink --vlan/--untagged --force", "network set $1 vlan=0 --bridge --uplink --trunk --force"],
  "DELETE /networks/*": "network rm $1",
  "POST /rules": [
    `rule add <name> kind=apart !--apart [vms:list] --by-domain hosts= domains= ${RULE}`,
    `rule add <name> kind=together !--together [vms:list] by_domain=false hosts= domains= ${RULE}`,
    `rule add <name> kind=only-on --only-on=hosts --only-in=domains --vms by_domain=false ${RULE}`,
  ],
  "PATCH /rules/*": "rule set $1 --add-vms --remove-vms --add-tags --remove-tags --hosts:exact --domains:exact --strict/--no-strict",
  "DELETE /rules/*": "rule rm $1",

  "POST /backup-targets": `backup target add <location> --name --create --force --append-only --chunk-size=chunk_bytes:size ${LIMITS} ${CREDENTIALS}`,
  "PATCH /backup-targets/*": `backup target set $1 --location --append-only:exact ${LIMITS} ${CREDENTIALS}`,
  "DELETE /backup-targets/*": "backup target rm $1",
  "POST /backup-targets/*/confirm-password": "backup target password $1 !--stored",
  "POST /backup-targets/*/prune": "backup prune !--target $1 --now",
  "POST /backup-targets/*/backups": "backup create <name> !--target $1",
  "POST /backup-targets/*/backups/*/restore": "backup restore $2 !--target $1 --as=name --in-place --disk --copies --pool --network --new-identity --accept-loss --force",
  "DELETE /backup-targets/*/backups/*": "backup rm $2 !--target $1",
  "POST /backups/*/rehearsals/*": "backup rehearse $1 !--target $2",
  "POST /backup-policies": `backup policy add <name> --target --all --except --except-volumes --except-images --vms --tags --volumes --images
    --exclude-disks ${schedule("schedule.")} ${REHEARSAL}`,
  "PUT /backup-policies/*": [
    `backup policy set $1 all=true vms= tags= !--all --except:exact --except-volumes:exact --except-images:exact ${POLICY_CHANGE}`,
    `backup policy set $1 all=false except= except_volumes= except_images= --vms:exact --tags:exact ${POLICY_CHANGE}`,
  ],
  "DELETE /backup-policies/*": "backup policy rm $1",

  "PUT /hosts/*/maintenance": "host maintenance on $1 on=true",
  "PUT /hosts/*/name": "host rename $1 <name>",
  "PATCH /hosts/*": "host set $1 --failure-domain:exact",
  "POST /hosts/*/stop": "host stop $1",
  "POST /hosts/*/end-quarantine": "host end-quarantine $1",
  "POST /hosts/*/confirm-off": "host confirm-off $1",
  "POST /hosts/*/lost": "host lost $1 --accept-loss",
  "POST /hosts/*/expel": "host expel $1 --accept-loss",
  "DELETE /hosts/*": "host rm $1",
  "POST /join-tokens": "join-token create",
  "DELETE /join-tokens/*": "join-token rm $1",
  "PATCH /domains": ["domain spread on spread=true", "domain spread off spread=false"],
  "POST /domains/*/lost": "domain lost $1 --accept-loss",
  "POST /disks": ["disk add <path> --pool", "disk add <path>:<size:size> --pool"],
  "PUT /disks/*/evacuation": "disk evacuate $1 on=true",
  "POST /disks/*/lost": "disk lost $1 --accept-loss",
  "POST /pools": "pool create <name>",
  "PUT /pools/*/rebalancing": "pool rebalance $1 --pause/--resume=paused",
  "PUT /pools/*/reclaim": "pool set $1 --reclaim-after/--no-reclaim=after_seconds:time",
  "DELETE /pools/*": "pool rm $1",

  "POST /cluster-test": "cluster test <image> --memory:size --uefi",
  "PUT /cluster/update": "cluster update --reboot --host=hosts:each --boot-timeout=boot_timeout_seconds:time --allow-downtime",
  "PUT /cluster/shutdown": "cluster shutdown --deadline=deadline_seconds:time --wait-for-clients --wait-for-hosts=wait_for_hosts_seconds:time",
  "POST /cluster/upgrade/confirm": "cluster confirm-upgrade",
  "PATCH /cluster/settings": ["cluster set !--migration-rate auto migration_rate=0", "cluster set --migration-rate:rate"],
  "POST /cpus/update": "cpu update",
  "PUT /ha/disarmed": "ha disarm --for=seconds:time",
  "PATCH /ha": "ha set --takeover=takeover_seconds:time",

  "POST /mutes": ["host", "disk", "volume", "vm"].map((type) => `alarm mute add --code subject.type=${type} !--about ${type}:<subject.id> --for=seconds:time --reason`),
  // The URL of a webhook is a secret too.
  "POST /alarm-targets": `alarm target add <name> --mail=via.mail.server --from=via.mail.from --to=via.mail.to --user=via.mail.user --password-file=via.mail.password:file
    --chat-file=via.chat.url:file --webhook-file=via.webhook.url:file --secret-file=via.webhook.secret:file --alertmanager-file=via.alertmanager.url:file --min-severity`,
  "PATCH /alarm-targets/*": "alarm target set $1 --url-file=url:file --from --to --user --password-file=password:file --secret-file=secret:file --min-severity",
  "DELETE /alarm-targets/*": "alarm target rm $1",

  "POST /users": "user add <name> --role --tag --password-file=password:file",
  "PATCH /users/*": "user set $1 --password-file=password:file --remove-totp",
  "DELETE /users/*": "user rm $1",
  "POST /grants": "grant add --user --group --provider --role --tag",
  "DELETE /grants/*": "grant rm $1",
  "PUT /login-policy": ["login-policy set !--totp required require_totp=true", "login-policy set !--totp optional require_totp=false"],
  "POST /login-providers": "login-provider add <name> --issuer --client-id --secret-file=client_secret:file --ca:file --groups-claim --name-claim --scopes",
  "DELETE /login-providers/*": "login-provider rm $1",
  "POST /api-tokens": "api-token create <name> --role --tag --days",
  "DELETE /api-tokens/*": "api-token rm $1",
  "POST /credentials/adopt": "credential adopt <kind> <name>",
  "PUT /chap": "chap set --user --secret-file=secret:file",
  "DELETE /chap": "chap rm <user>",
  "PUT /certificate": "certificate set --name --cert=chain:file --key:file",
  "DELETE /certificate": "certificate rm",
};
