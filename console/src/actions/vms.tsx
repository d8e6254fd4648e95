// The actions on a VM.
import { type Action, type Warned, obstacles } from "../shared/action.js";
import { type ApiRequest, type Path, dryRun, objectPath } from "../shared/api.js";
import { type Field, type Values, openDialog, warn } from "../shared/dialog.js";
import { tagsField } from "../shared/names.js";
import { Text } from "../shared/parts.js";
import { permittedFields } from "../shared/rights.js";
import { all, may } from "../shared/store.js";
import type { ChangedVm, Deleted, Task, Vm, VmSettings } from "../shared/types.js";
import { protections } from "./protection.js";
import { PERMANENTLY, binNotice, deletedNote, hostChoices, leavePage, ownerOf } from "./shared.js";
import { changedStartOrder, startOrderFields } from "./start-order.js";
import { NEW_SETTINGS, busField, changedSettings, modelField, settingFields } from "./vm-settings.js";

const OVERCOMMIT: Field = { name: "overcommit", label: "Overcommit: change it even if some VMs could not restart after a host failure", kind: "check" };
/** The settings that change while the VM runs. */
const IMMEDIATE_FIELDS = ["cdrom", "priority", "high_availability", "freeze"];

const vmPath = (vm: Vm) => objectPath("vms", vm);
const pageOf = (vm: Vm) => `/vms/${vm.name}`;

/** Returns a sentence with the volumes that deleting the VM keeps or deletes, or nothing if there are none. */
function listDisks(vm: Vm, heading: string, kept: boolean) {
  const names = vm.disks.filter((disk) => !!disk.outlives_vm === kept).map((disk) => disk.volume);
  return names.length ? ` ${heading}: ${names.join(", ")}.` : "";
}
const nameOf = (vm: Vm) => vm.name;
const isComplete = (vm: Vm) => vm.state !== "creating" && vm.state !== "unfinished";
const isOff = (vm: Vm) => vm.state === "stopped" || !isComplete(vm);
const openWindow = (vm: Vm, which: string) =>
  void window.open(`${pageOf(vm)}/${which}?id=${vm.id}`, `${vm.id}-${which}`, "popup,width=1040,height=820");

const planOfTask = async (method: "POST", path: Path, body: Values) => {
  const task = await dryRun<Task>(method, path, body);
  return <>Planned task: <Text of={task.description} />.</>;
};

/** Returns the parts of a dialog that change a VM. */
const change = (vm: Vm, body: (values: Values) => Values) => ({
  request: (values: Values): ApiRequest => ["PATCH", vmPath(vm), body(values), vm],
  done: (changed: ChangedVm) => {
    if (changed.name !== vm.name) leavePage(pageOf(vm), pageOf(changed));
    warn(changed.warnings);
  },
});

/** Returns only what the user has edited, so that the form does not undo somebody else's change. */
const labelChange = ({ tags: old = [], note: oldNote = "" }: Vm, tags: string[], note: string) => ({
  add_tags: tags.filter((tag) => !old.includes(tag)),
  remove_tags: old.filter((tag) => !tags.includes(tag)),
  ...(note !== oldNote && { note }),
});

export const openScreen: Action<Vm> = {
  label: "Screen", isMain: true, role: "operator", route: "GET /vms/{vm}/screen", vm: nameOf, fits: (vm) => !isOff(vm), run: (vm) => openWindow(vm, "screen"),
};

/** Returns the action that changes only the settings with the given field names, or undefined if the user may change none of them. */
export function changeSettings(title: string, names: string[]): Action<Vm> | undefined {
  const named = (now: VmSettings) => [...settingFields(now), OVERCOMMIT].filter(({ name }) => names.includes(name));
  const fields = (now: VmSettings) => permittedFields("PATCH /vms/{vm}", named(now));
  if (!fields(NEW_SETTINGS).length) return undefined;

  // The API has one list for the fields of both CD-ROMs.
  const isInForm = (setting: string) => names.includes(setting === "cdroms" ? "cdrom" : setting);
  const run = (vm: Vm) => {
    const now = vm.pending_config ?? vm;
    const when = names.some((name) => IMMEDIATE_FIELDS.includes(name)) ? "at once" : "at the next start";
    openDialog({
      title: `${title} of ${vm.name}`, about: isOff(vm) ? undefined : `The change takes effect ${when}.`,
      fields: fields(now), verb: "Change",
      ...change(vm, (values) => Object.fromEntries(Object.entries(changedSettings(now, values)).filter(([name]) => isInForm(name)))),
    });
  };
  return { label: title, role: "admin", route: "PATCH /vms/{vm}", vm: nameOf, fits: isComplete, run };
}

export const restart: Action<Vm> = {
  label: "Restart…", menu: "Power", role: "operator", route: "POST /vms/{vm}/restart", vm: nameOf, bulk: "restart", fits: (vm) => vm.state === "running",
  run: (vm) =>
    openDialog({
      title: `Restart ${vm.name}?`,
      about: "The restart applies the pending changes. A guest that ignores the request keeps running; you can then cancel the restart, or stop the VM.",
      verb: "Restart", request: () => ["POST", `${vmPath(vm)}/restart`],
      done: ({ warnings }: Warned<Vm>) => warn(warnings),
    }),
};

/** Returns the action that withdraws a request which waits for the guest. A start does that. */
const cancel = (label: string, state: Vm["state"]): Action<Vm> => ({
  label, menu: "Power", role: "operator", route: "POST /vms/{vm}/start", vm: nameOf, fits: (vm) => vm.state === state,
  order: (vm) => ["POST", `${vmPath(vm)}/start`, `${vm.name} is no longer asked to shut down`], warnings: obstacles,
});

export const vmActions: Action<Vm>[] = [
  { label: "Start", isMain: true, bulk: "start", role: "operator", route: "POST /vms/{vm}/start", vm: nameOf, fits: (vm) => vm.state === "stopped", order: (vm) => ["POST", `${vmPath(vm)}/start`, `${vm.name} is starting`], warnings: obstacles },
  openScreen,
  { label: "Serial console", role: "operator", route: "GET /vms/{vm}/console", vm: nameOf, fits: (vm) => !isOff(vm), run: (vm) => openWindow(vm, "console") },
  {
    label: "Shut down", menu: "Power", bulk: "shutdown", role: "operator", route: "POST /vms/{vm}/shutdown", vm: nameOf, fits: (vm) => vm.state === "running" || vm.state === "restarting",
    order: (vm) => ["POST", `${vmPath(vm)}/shutdown`, `${vm.name} was asked to shut down`],
  },
  restart,
  cancel("Cancel restart", "restarting"),
  cancel("Cancel shutdown", "shutting-down"),
  {
    label: "Migrate…", role: "operator", route: "POST /vms/{vm}/migrate", vm: nameOf, fits: (vm) => vm.state === "running" && !vm.migration_target,
    run: (vm) =>
      openDialog({
        title: `Migrate ${vm.name}`,
        about: "The VM moves to another host while it runs. The guest pauses for a fraction of a second.",
        fields: [{ name: "host", label: "To", kind: "choice", options: [["", "the best host"], ...hostChoices(vm.host)] }],
        plan: (values) => planOfTask("POST", `${vmPath(vm)}/migrate`, values),
        verb: "Migrate",
        request: (values) => ["POST", `${vmPath(vm)}/migrate`, values],
      }),
  },
  {
    label: "Change…", menu: "Edit", role: "admin", route: "PATCH /vms/{vm}", vm: nameOf, fits: isComplete,
    run: (vm) =>
      openDialog({
        title: `Change ${vm.name}`,
        about: isOff(vm) ? undefined : !may("admin") ? "The changes take effect at the next start." : "CD-ROMs, priority and the restart on another host change at once. The rest takes effect at the next start.",
        fields: permittedFields("PATCH /vms/{vm}", [...settingFields(vm.pending_config ?? vm, true), { ...OVERCOMMIT, isRare: true }]),
        verb: "Change",
        ...change(vm, (values) => ({ ...changedSettings(vm.pending_config ?? vm, values), ...(!may("admin") && { cdroms: undefined }) })),
      }),
  },
  {
    label: "Tags and note…", menu: "Edit", role: "admin",
    run: (vm) =>
      openDialog({
        title: `Tags and note of ${vm.name}`,
        fields: [
          tagsField(vm.tags, "backup policies and roles can select VMs by tag"),
          { name: "note", label: "Note", kind: "lines", value: vm.note },
        ],
        verb: "Save", ...change(vm, (values) => labelChange(vm, values.tags as string[], (values.note as string[]).join("\n"))),
      }),
  },
  {
    label: "Start order…", menu: "Edit", part: "start-order", role: "admin",
    run: (vm) =>
      openDialog({
        title: `Start order of ${vm.name}`,
        about: "The order holds for every start, also after a failover or a power cut. It never stops a running VM.",
        fields: startOrderFields(vm), verb: "Save", ...change(vm, (values) => changedStartOrder(vm, values)),
      }),
  },
  {
    label: "Note…", menu: "Edit", role: "admin", route: "PATCH /vms/{vm}", vm: nameOf, fits: () => !may("admin"),
    run: (vm) =>
      openDialog({
        title: `Note of ${vm.name}`, fields: [{ name: "note", label: "Note", kind: "lines", value: vm.note }],
        verb: "Save", ...change(vm, ({ note }) => ({ note: (note as string[]).join("\n") })),
      }),
  },
  {
    label: "Rename…", menu: "Edit", role: "admin", fits: isComplete,
    run: (vm) =>
      openDialog({
        title: `Rename ${vm.name}`, about: "Nothing restarts. The VM's volumes and backups follow the name. The guest keeps its own host name.",
        fields: [{ name: "name", label: "Name", value: vm.name, required: true }, { name: "force", label: "Even if a client uses its volumes", kind: "check" }],
        verb: "Rename", ...change(vm, (values) => values),
      }),
  },
  {
    label: "Make template…", role: "admin", fits: isComplete,
    run: (vm) =>
      openDialog({
        title: `Make a template from ${vm.name}`,
        about: "The template gets the hardware and a copy of every disk, and appears under Images. The VM stays as it is. Shut it down first for a clean copy. Remove secrets first, such as passwords and private keys: every VM from the template gets the files on the disks. Run sysprep in Windows.",
        fields: [{ name: "name", label: "Name of the template", required: true }],
        verb: "Create", request: ({ name }) => ["POST", "/images", { name, from_vm: vm.name }],
        done: ({ warnings }: Task, { name }) => {
          warn(warnings);
          return <>The template <a href={`/images/${name}`}>{String(name)}</a> is being created.</>;
        },
      }),
  },
  {
    label: "Add disk…", menu: "Edit", role: "admin", route: "POST /vms/{vm}/disks", vm: nameOf, part: "disks", fits: isComplete,
    run: (vm) => {
      const free = all("volume").filter((volume) => !ownerOf(volume)).map((volume) => volume.name);
      const leaving = vm.disks.filter((disk) => disk.detaching).map(({ volume }): [string, string] => [volume, `${volume} (keep it attached)`]);
      openDialog({
        title: `Add a disk to ${vm.name}`, about: "The guest needs a driver for the bus. Only a stopped VM can get a disk with sata or lsi-sas.",
        fields: permittedFields("POST /vms/{vm}/disks", [
          { name: "volume", label: "Volume", kind: "choice", options: [["", "new volume"], ...leaving, ...free.map((name): [string, string] => [name, name])] },
          { name: "size", label: "Size of the new volume", kind: "size", hint: "like 40G" },
          busField(),
        ]),
        verb: "Add",
        request: (values) => ["POST", `${vmPath(vm)}/disks`, values],
      });
    },
  },
  {
    label: "Add interface…", menu: "Edit", role: "admin", part: "networks", fits: isComplete,
    run: (vm) =>
      openDialog({
        title: `Add a network interface to ${vm.name}`,
        fields: [{ name: "network", label: "Network", kind: "choice", options: ["user", ...all("network").map((network) => network.name)] }, modelField(vm.interfaces[0]?.model)],
        verb: "Add",
        request: (values) => ["POST", `${vmPath(vm)}/interfaces`, values],
      }),
  },
  ...protections<Vm>("vm", isComplete),
  {
    label: "Reset…", menu: "Power", role: "operator", route: "POST /vms/{vm}/reset", vm: nameOf, isDangerous: true, fits: (vm) => vm.state === "running" || vm.state === "paused",
    run: (vm) =>
      openDialog({
        title: `Reset ${vm.name}?`,
        verb: "Reset", request: () => ["POST", `${vmPath(vm)}/reset`],
      }),
  },
  {
    label: "Stop…", menu: "Power", bulk: "stop", role: "operator", route: "POST /vms/{vm}/stop", vm: nameOf, isDangerous: true, fits: (vm) => !isOff(vm),
    run: (vm) =>
      openDialog({
        title: `Stop ${vm.name}?`,
        verb: "Stop", request: () => ["POST", `${vmPath(vm)}/stop`],
      }),
  },
  {
    label: "Delete…", role: "admin", route: "DELETE /vms/{vm}", vm: nameOf, isDangerous: true,
    run: (vm) => {
      const force: Field = {
        name: "force", kind: "check",
        label: isOff(vm) ? "Even if initiators use its disks or a host does not answer" : "Stop the running VM as if its power were cut",
      };
      openDialog({
        title: `Delete ${vm.name}?`,
        about: `${isComplete(vm) ? binNotice("VM") : "The unfinished VM is discarded."}${listDisks(vm, "Volumes to delete", false)}${listDisks(vm, "Volumes kept", true)}`,
        fields: may("admin") ? [force, PERMANENTLY] : [force], verb: "Delete",
        request: ({ force, now = false }) => ["DELETE", `${vmPath(vm)}?force=${force}&now=${now}`],
        done: (deleted: Deleted) => {
          leavePage(pageOf(vm), "/vms");
          return deletedNote(vm.name, deleted);
        },
      });
    },
  },
];
