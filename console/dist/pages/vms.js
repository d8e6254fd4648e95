import { jsx as _jsx, jsxs as _jsxs, Fragment as _Fragment } from "preact/jsx-runtime";
// The detail page of a VM.
import { pendingText } from "../actions/vm-settings.js";
import { restart } from "../actions/vms.js";
import { ActionButtons, Buttons } from "../shared/action.js";
import { NotFound, State, Text } from "../shared/parts.js";
import { hostName, one } from "../shared/store.js";
import { History } from "./history.js";
import { Notice, ObjectPage } from "./object.js";
import { BackupSummary, Snapshots } from "./snapshots.js";
import { VmHardwareTab } from "./vm-hardware.js";
import { VmSummaryTab } from "./vm-summary.js";
const Notices = ({ vm }) => (_jsxs(_Fragment, { children: [vm.reason && _jsx(Notice, { children: _jsx(Text, { of: vm.reason }) }), vm.migration_target != null && _jsxs(Notice, { tone: "info", children: ["Migrating to ", hostName(vm.migration_target), "."] }), vm.changing_cdroms && _jsx(Notice, { tone: "info", children: "The change of a CD-ROM is not in effect yet." }), vm.pending_config && _jsxs(Notice, { tone: "info", action: _jsx(ActionButtons, { of: [restart], it: vm }), children: [_jsx("b", { children: "At next start" }), " ", pendingText(vm, vm.pending_config)] })] }));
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
