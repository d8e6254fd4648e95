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
  if (!mayOpen(path)) return <div class="gone"><h1>This page needs a role in the whole cluster</h1><p><a href="/vms">Go to your VMs</a></p></div>;
  switch (sectionOf(path)) {
    case "hosts":
      return name ? <HostPage id={name} /> : <Hosts />;
    case "vms":
      return name ? <Machine name={name} /> : <Machines />;
    case "imports":
      return <ImportPage id={Number(name)} />;
    case "volumes":
      return name ? <Volume name={name} /> : <Volumes />;
    case "images":
      return name ? <ImagePage name={name} /> : <Images />;
    case "networks":
      return name ? <NetworkPage name={name} /> : <Networks />;
    case "placement":
      return <Placement />;
    case "backups":
      return <Backups />;
    case "bin":
      return <Bin />;
    case "alarms":
      return <Alarms />;
    case "diagnosis":
      return <Diagnosis />;
    case "tasks":
      return <Tasks />;
    case "events":
      return <Events />;
    case "settings":
      return <Settings />;
    default:
      return <Overview />;
  }
}

export { Enrolment } from "./account.js";
