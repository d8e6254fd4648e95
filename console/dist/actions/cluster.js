import { jsx as _jsx } from "preact/jsx-runtime";
import { callApi, dryRun } from "../shared/api.js";
import { openDialog } from "../shared/dialog.js";
import { go, place } from "../shared/place.js";
import { mayOn } from "../shared/rights.js";
import { DEFAULTS } from "../shared/rules.js";
import { all, may, me } from "../shared/store.js";
import { withNumbers } from "./shared.js";
import { ShutdownPlan } from "./shutdown.js";
import { UpdatePlan } from "./update.js";
function mayCancel({ actor, is_by_admin, is_scheduled, vm }) {
    if (!actor)
        return may(is_scheduled ? "admin" : "operator");
    return is_by_admin && actor !== me.value?.actor ? may("admin") : mayOn("operator", vm ?? undefined);
}
export const taskActions = [
    { label: "Report", role: "admin", fits: (task) => !!task.is_import && place.value.path !== `/imports/${task.id}`, run: (task) => go(`/imports/${task.id}`) },
    {
        label: "Cancel", role: "operator", route: "DELETE /tasks/{task}", order: (task) => ["DELETE", `/tasks/${task.id}`, "Task cancelled"],
        fits: (task) => task.state === "running" && mayCancel(task),
    },
];
export const clusterCreations = [
    {
        type: "token", label: "Set a CHAP account for iSCSI…", role: "admin",
        run: () => openDialog({
            title: "Set a CHAP account for iSCSI",
            about: "This adds the account, or replaces its secret. Existing sessions stay connected. Open a volume to the account on that volume's tab Clients.",
            fields: [{ name: "user", label: "User name", required: true }, { name: "secret", label: "Secret", kind: "secret", required: true, hint: "12 to 255 characters" }],
            verb: "Save", request: (values) => ["PUT", "/chap", values], done: (_, { user }) => `The secret of ${user} is set.`,
        }),
    },
    {
        type: "token", label: "Remove a CHAP account…", role: "admin", isDangerous: true,
        run: () => openDialog({
            title: "Remove a CHAP account", about: "The account leaves the clients of all volumes.",
            fields: [{ name: "user", label: "User name", required: true }],
            verb: "Remove", request: ({ user }) => ["DELETE", `/chap?user=${encodeURIComponent(String(user))}`], done: (_, { user }) => `${user} is removed.`,
        }),
    },
    {
        type: "cluster-test", label: "Test the cluster…", role: "admin",
        run: () => openDialog({
            title: "Test the cluster", verb: "Start the test",
            about: "The test measures disks and links, migrates a temporary VM through all hosts, and sends a test notification. It takes a few minutes, and changes no existing VM.",
            fields: [
                { name: "image", label: "Image", kind: "choice", options: all("image").filter((image) => !image.task).map((image) => image.name), required: true },
                { name: "memory", label: "Memory", kind: "size", fallback: DEFAULTS.memory }, { name: "uefi", label: "Boot with UEFI", kind: "check", isRare: true },
            ],
            request: (values) => ["POST", "/cluster-test", values], done: () => "the results appear on the page Hosts",
        }),
    },
    {
        type: "cpu", label: "Update CPU baseline…", role: "admin",
        run: () => openDialog({
            title: "Update the CPU baseline", verb: "Update",
            about: "The baseline becomes the best model that all hosts can run now, which may be an older one. Running guests keep their CPU until they are stopped and started.",
            request: () => ["POST", "/cpus/update"], done: () => "the baseline is updated",
        }),
    },
    {
        type: "all-hosts", label: "Update the hosts…", role: "admin",
        run: () => openDialog({
            title: "Update the hosts", verb: "Update",
            about: "The hosts take turns. VMs migrate away before a reboot, and return afterwards. The update stops at the first failure, and before a reboot that would cause downtime.",
            fields: [
                { name: "reboot", label: "Reboot", kind: "choice", options: [["if-needed", "If needed"], ["always", "Always"], ["never", "Never"]] },
                { name: "hosts", label: "Only these hosts", kind: "several", options: all("host").map((host) => host.name), isRare: true },
                { name: "boot_timeout_seconds", label: "Seconds for a reboot", kind: "number", fallback: DEFAULTS.reboot_time, isRare: true },
                { name: "allow_downtime", label: "Reboot even if that causes downtime", kind: "check", isRare: true },
            ],
            plan: async (values) => _jsx(UpdatePlan, { of: await dryRun("PUT", "/cluster/update", values) }),
            request: (values) => ["PUT", "/cluster/update", values], done: () => go("/hosts"),
        }),
    },
    {
        type: "upgrade", label: "Confirm the upgrade…", role: "admin", isDangerous: true,
        run: () => openDialog({
            title: "Confirm the upgrade", verb: "Confirm",
            about: "The cluster begins to use the formats of the new version.",
            request: () => ["POST", "/cluster/upgrade/confirm"],
        }),
    },
    { type: "stopped-update", label: "Resume the update", role: "admin", order: () => ["PATCH", "/cluster/update", "The update goes on", {}] },
    { type: "stopped-update", label: "Resume without this host", role: "admin", order: () => ["PATCH", "/cluster/update", "The update goes on", { skip_host: true }] },
    { type: "update", label: "Cancel the update", role: "admin", order: () => ["DELETE", "/cluster/update", "No update runs any more"] },
    {
        type: "all-hosts", label: "Shut down the cluster…", role: "admin", isDangerous: true,
        run: () => openDialog({
            title: "Shut down the cluster", verb: "Shut down",
            about: "The VMs stop in reverse start order. They start again on their hosts when all daemons are back. The hosts stay on until you power them off.",
            fields: [
                { name: "deadline_seconds", label: "Deadline in seconds", kind: "number", fallback: DEFAULTS.shutdown_deadline, hint: "slow guests are forced off" },
                { name: "wait_for_clients", label: "Wait for iSCSI and NBD clients to disconnect", kind: "check", isRare: true },
                { name: "wait_for_hosts_seconds", label: "Seconds to wait for hosts at the next start", kind: "number", fallback: DEFAULTS.shutdown_wait, isRare: true },
            ],
            plan: async (values) => _jsx(ShutdownPlan, { of: await dryRun("PUT", "/cluster/shutdown", values) }),
            request: (values) => ["PUT", "/cluster/shutdown", values], done: () => go("/"),
        }),
    },
    { type: "resume", label: "Resume the cluster now", role: "admin", order: () => ["DELETE", "/cluster/shutdown", "The cluster resumes its work"] },
    { type: "arm", label: "Arm high availability", role: "operator", order: () => ["PUT", "/ha/disarmed", "High availability is armed", { seconds: 0 }] },
    {
        type: "disarm", label: "Disarm high availability…", role: "operator",
        run: () => openDialog({
            title: "Disarm high availability", about: "During this time, VMs of a failed host are not restarted on other hosts.",
            fields: [{ name: "seconds", label: "Duration", kind: "choice", options: [["3600", "1 hour"], ["7200", "2 hours"], ["28800", "8 hours"]] }],
            verb: "Disarm", request: (values) => ["PUT", "/ha/disarmed", withNumbers(values, "seconds")],
        }),
    },
    {
        type: "ha", label: "Set takeover time…", role: "admin",
        run: async () => openDialog({
            title: "Set the takeover time", about: "The VMs of a host restart elsewhere once it has been down for this long.",
            fields: [{
                    name: "takeover_seconds", label: "Seconds", required: true, hint: "longer than your network takes to recover",
                    value: String((await callApi("GET", "/ha")).takeover_seconds),
                }],
            verb: "Apply", request: (values) => ["PATCH", "/ha", withNumbers(values, "takeover_seconds")],
        }),
    },
];
