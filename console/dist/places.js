export const PLACES = [
    { path: "/", name: "Overview", icon: "overview" },
    { path: "/hosts", name: "Hosts", icon: "hosts" },
    { path: "/vms", name: "VMs", icon: "vms" },
    { path: "/volumes", name: "Volumes", icon: "volumes" },
    { path: "/images", name: "Images", icon: "images" },
    { path: "/networks", name: "Networks", icon: "networks" },
    { path: "/backups", name: "Backups", icon: "backups" },
    { path: "/bin", name: "Bin", icon: "bin" },
    { path: "/alarms", name: "Alarms", icon: "alarms" },
    { path: "/tasks", name: "Tasks", icon: "tasks" },
    { path: "/events", name: "Events", icon: "events" },
    { path: "/settings", name: "Settings", icon: "settings" },
];
