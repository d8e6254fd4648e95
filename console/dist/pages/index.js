import { jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
// Selects the page for the URL. Of these pages, only the overview is part of the first view.
import { place } from "../shared/place.js";
import { mayOpen, sectionOf } from "../shared/places.js";
import { Alarms } from "./alarms.js";
import { Backups } from "./backups.js";
import { Bin } from "./bin.js";
import { Diagnosis } from "./diagnosis.js";
import { Events } from "./events.js";
import { HostPage, Hosts } from "./hosts.js";
import { ImagePage, Images } from "./images.js";
import { ImportPage } from "./import.js";
import { NetworkPage, Networks } from "./networks.js";
import { Overview } from "./overview.js";
import { Placement } from "./placement.js";
import { Settings } from "./settings.js";
import { Tasks } from "./tasks.js";
import { Machines } from "./vm-list.js";
import { Machine } from "./vms.js";
import { Volume, Volumes } from "./volumes.js";
export function Page() {
    const { path } = place.value;
    const name = path.split("/")[2] ?? "";
    if (!mayOpen(path))
        return _jsxs("div", { class: "gone", children: [_jsx("h1", { children: "This page needs a role in the whole cluster" }), _jsx("p", { children: _jsx("a", { href: "/vms", children: "Go to your VMs" }) })] });
    switch (sectionOf(path)) {
        case "hosts":
            return name ? _jsx(HostPage, { id: name }) : _jsx(Hosts, {});
        case "vms":
            return name ? _jsx(Machine, { name: name }) : _jsx(Machines, {});
        case "imports":
            return _jsx(ImportPage, { id: Number(name) });
        case "volumes":
            return name ? _jsx(Volume, { name: name }) : _jsx(Volumes, {});
        case "images":
            return name ? _jsx(ImagePage, { name: name }) : _jsx(Images, {});
        case "networks":
            return name ? _jsx(NetworkPage, { name: name }) : _jsx(Networks, {});
        case "placement":
            return _jsx(Placement, {});
        case "backups":
            return _jsx(Backups, {});
        case "bin":
            return _jsx(Bin, {});
        case "alarms":
            return _jsx(Alarms, {});
        case "diagnosis":
            return _jsx(Diagnosis, {});
        case "tasks":
            return _jsx(Tasks, {});
        case "events":
            return _jsx(Events, {});
        case "settings":
            return _jsx(Settings, {});
        default:
            return _jsx(Overview, {});
    }
}
export { Enrolment } from "./account.js";
