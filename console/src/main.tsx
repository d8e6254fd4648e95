// Entry point: renders either a VM's window or the normal pages.
import { render } from "preact";
import { Frame } from "./frame.js";
import { Alarms } from "./pages/alarms.js";
import { Backups } from "./pages/lazy-backups.js";
import { Bin } from "./pages/bin.js";
import { Diagnosis } from "./pages/diagnosis.js";
import { Events } from "./pages/events.js";
import { Host, Hosts } from "./pages/hosts.js";
import { Overview } from "./pages/overview.js";
import { Settings } from "./pages/settings.js";
import { Tasks } from "./pages/tasks.js";
import { Machine, Machines } from "./pages/vms.js";
import { Volume, Volumes } from "./pages/volumes.js";
import { place } from "./place.js";
import { cluster, link, listen } from "./store.js";

function Page() {
  const [, first, second] = place.value.path.split("/");
  const name = second ?? "";
  switch (first) {
    case "hosts":
      return name ? <Host id={name} /> : <Hosts />;
    case "vms":
      return name ? <Machine name={name} /> : <Machines />;
    case "volumes":
      return name ? <Volume name={name} /> : <Volumes />;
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

function App() {
  if (link.value === "logged-out") {
    return (
      <main class="plain">
        <h1>Holdfast</h1>
        <p>You are not logged in, or your session has ended.</p>
        <p>Run <code>holdfast console</code> on a host, and open the link that it prints.</p>
      </main>
    );
  }
  if (!cluster.value) return <main class="plain"><p class="dim">Connecting…</p></main>;
  return <Frame><Page /></Frame>;
}

const root = document.getElementById("app")!;
const [, machine, which] = /^\/vms\/([^/]+)\/(console|screen)$/.exec(place.value.path) ?? [];
if (machine && which) {
  void import("./machine/window.js").then(({ open }) => open(root, machine, which));
} else {
  render(<App />, root);
  void listen();
}
