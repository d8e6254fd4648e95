// Made by types.mjs of docs/openapi.json.
import type { Danger } from "./danger.js";
import type { VmSettings } from "./types.js";

export const DEFAULTS = {"backup_target":"default","boot_time":"5m","bus":"virtio","chunk_size":"1 MiB","copies":"3, or the number of hosts if that is smaller","interval":"24h","memory":"1 GiB","min_severity":"warning","model":"virtio","mute_time":"4h","network":"user","pool":"default","role":"viewer"};
export const NEW_SETTINGS: VmSettings = {"cpus":1,"memory":1073741824,"uefi":false,"windows":false,"boot":["disk","cdrom"],"cdroms":[],"high_availability":true,"priority":0,"cpu":"cluster","physical_block_size":4096};
export const DANGERS: Record<string, Danger[]> = {
};
