import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
// The detail page of a VM.
import { pendingChanges } from "../actions/vm-settings.js";
import { restart } from "../actions/vms.js";
import { ActionButtons, Buttons } from "../shared/action.js";
import { useAnswer } from "../shared/answer.js";
import { Age, NotFound, State, Text } from "../shared/parts.js";
import { hostName, may, one } from "../shared/store.js";
import { History } from "./history.js";
import { Notice, ObjectPage } from "./object.js";
import { BackupSummary, Snapshots } from "./snapshots.js";
import { VmHardwareTab } from "./vm-hardware.js";
import { VmSummaryTab } from "./vm-summary.js";
/** Says that the VM's current run began after a failure. */
function RestartNotice({ vm }) {
    const restarts = useAnswer(may("viewer") && vm.started_ms ? "/summary" : undefined, vm.started_ms).is?.restarts;
    const own = restarts?.find(({ vms }) => vms.includes(vm.name));
    if (!own)
        return null;
    return _jsxs(Notice, { tone: "info", children: ["The VM was restarted ", _jsx(Age, { at: vm.started_ms }), ", after ", own.host_failed ? `a failure of ${own.host_name}` : `a crash on ${own.host_name}`, ". The guest saw that as a power cut."] });
}
const Notices = ({ vm }) => (_jsxs(_Fragment, { children: [vm.reason && _jsx(Notice, { children: _jsx(Text, { of: vm.reason }) }), _jsx(RestartNotice, { vm: vm }), vm.migration_target != null && _jsxs(Notice, { tone: "info", children: ["Migrating to ", hostName(vm.migration_target), "."] }), vm.changing_cdroms && _jsx(Notice, { tone: "info", children: "The change of a CD-ROM is not in effect yet." }), pendingChanges(vm).length > 0 && _jsxs(Notice, { tone: "info", action: _jsx(ActionButtons, { of: [restart], it: vm }), children: [_jsx("b", { children: "At next start" }), " ", pendingChanges(vm).join("; ")] })] }));
export function Machine({ name }) {
    const vm = one("vm", name);
    if (!vm)
        return _jsx(NotFound, { what: "VM", name: name, list: "/vms" });
    const named = { type: "vm", name, id: vm.id };
    const volumes = vm.disks.map((disk) => disk.volume);
    return (_jsx(ObjectPage, { type: "vm", it: vm, name: name, state: _jsx(State, { of: vm.state }), notices: _jsx(Notices, { vm: vm }), alarmsOf: [`/vms/${name}`, ...volumes.map((volume) => `/volumes/${volume}`)], tabs: {
            summary: _jsx(VmSummaryTab, { vm: vm }),
            hardware: _jsx(VmHardwareTab, { vm: vm }),
            snapshots: _jsx(Snapshots, { of: named, volumes: volumes, tools: _jsx(Buttons, { of: "vm", it: vm, part: "snapshots" }) }),
            backups: _jsx(BackupSummary, { of: named, tools: _jsx(Buttons, { of: "vm", it: vm, part: "backups" }) }),
            events: _jsx(History, { type: "vm", id: name, again: `${vm.state} ${vm.host}` }),
        } }));
}
