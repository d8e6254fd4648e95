// The detail page of a VM.
import { pendingChanges } from "../actions/vm-settings.js";
import { restart } from "../actions/vms.js";
import { ActionButtons, Buttons } from "../shared/action.js";
import { useAnswer } from "../shared/answer.js";
import { Age, NotFound, State, Text } from "../shared/parts.js";
import { hostName, may, one } from "../shared/store.js";
import type { Summary, Vm } from "../shared/types.js";
import { History } from "./history.js";
import { Notice, ObjectPage } from "./object.js";
import { BackupSummary, Snapshots } from "./snapshots.js";
import { VmHardwareTab } from "./vm-hardware.js";
import { VmSummaryTab } from "./vm-summary.js";

/** Says that the VM's current run began after a failure. */
function RestartNotice({ vm }: { vm: Vm }) {
  const restarts = useAnswer<Summary>(may("viewer") && vm.started_ms ? "/summary" : undefined, vm.started_ms).is?.restarts;
  const own = restarts?.find(({ vms }) => vms.includes(vm.name));
  if (!own) return null;
  return <Notice tone="info">The VM was restarted <Age at={vm.started_ms} />, after {own.host_failed ? `a failure of ${own.host_name}` : `a crash on ${own.host_name}`}. The guest saw that as a power cut.</Notice>;
}

const Notices = ({ vm }: { vm: Vm }) => (
  <>
    {vm.reason && <Notice><Text of={vm.reason} /></Notice>}
    <RestartNotice vm={vm} />
    {vm.migration_target != null && <Notice tone="info">Migrating to {hostName(vm.migration_target)}.</Notice>}
    {vm.changing_cdroms && <Notice tone="info">The change of a CD-ROM is not in effect yet.</Notice>}
    {pendingChanges(vm).length > 0 && <Notice tone="info" action={<ActionButtons of={[restart]} it={vm} />}><b>At next start</b> {pendingChanges(vm).join("; ")}</Notice>}
  </>
);

export function Machine({ name }: { name: string }) {
  const vm = one("vm", name);
  if (!vm) return <NotFound what="VM" name={name} list="/vms" />;

  const named = { type: "vm", name, id: vm.id } as const;
  const volumes = vm.disks.map((disk) => disk.volume);
  return (
    <ObjectPage type="vm" it={vm} name={name} state={<State of={vm.state} />} notices={<Notices vm={vm} />}
      alarmsOf={[`/vms/${name}`, ...volumes.map((volume) => `/volumes/${volume}`)]}
      tabs={{
        summary: <VmSummaryTab vm={vm} />,
        hardware: <VmHardwareTab vm={vm} />,
        snapshots: <Snapshots of={named} volumes={volumes} tools={<Buttons of="vm" it={vm} part="snapshots" />} />,
        backups: <BackupSummary of={named} tools={<Buttons of="vm" it={vm} part="backups" />} />,
        events: <History type="vm" id={name} again={`${vm.state} ${vm.host}`} />,
      }} />
  );
}
