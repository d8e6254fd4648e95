// The console's pages, in navigation order.
import type { Shape } from "./icons.js";
import { may } from "./store.js";

const PLACES: { path: string; name: string; icon: Shape; isForTags?: boolean }[] = [
  { path: "/", name: "Overview", icon: "overview" },
  { path: "/hosts", name: "Hosts", icon: "hosts" },
  { path: "/vms", name: "VMs", icon: "vms", isForTags: true },
  { path: "/placement", name: "Placement", icon: "placement" },
  { path: "/volumes", name: "Volumes", icon: "volumes", isForTags: true },
  { path: "/images", name: "Images", icon: "images" },
  { path: "/networks", name: "Networks", icon: "networks" },
  { path: "/backups", name: "Backups", icon: "backups", isForTags: true },
  { path: "/bin", name: "Bin", icon: "bin", isForTags: true },
  { path: "/alarms", name: "Alarms", icon: "alarms", isForTags: true },
  { path: "/tasks", name: "Tasks", icon: "tasks", isForTags: true },
  { path: "/events", name: "Events", icon: "events", isForTags: true },
  { path: "/settings", name: "Settings", icon: "settings", isForTags: true },
];

/** Returns the pages that the user's roles allow. */
export const places = () => PLACES.filter(({ isForTags }) => isForTags || may("viewer"));

/** Returns the first segment of a page's path. A user who is limited to tags starts at the VMs. */
export const sectionOf = (path: string) => path.split("/")[1] || (may("viewer") ? "" : "vms");

export const mayOpen = (page: string) => may("viewer") || places().some(({ path }) => sectionOf(path) === sectionOf(page));
