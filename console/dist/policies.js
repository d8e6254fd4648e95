import { Refused, allPages, callApi, dryRun, pathSegment } from "./api.js";
import { openDialog, showError } from "./dialog.js";
import { span } from "./format.js";
import { rehearsalFields } from "./rehearsals.js";
import { readSchedule, scheduleFields, scheduleText } from "./schedule.js";
const policyPath = (name) => `/backup-policies/${pathSegment(name)}`;
/** Returns the parts of a dialog that send `request`, after its dry run has said what it deletes or leaves out. */
export const backupChange = (request, done) => ({
    losses: async (values) => (await dryRun(...request(values))).losses,
    act: async (values) => done(await callApi(...request(values))),
});
export const savedText = ({ policy }) => `Backup policy ${policy?.name} is saved`;
export const removePolicy = (name) => openDialog({
    title: `Remove backup policy ${name}?`, about: "Its backups stay until you delete them.", verb: "Remove", isDangerous: true,
    ...backupChange(() => ["DELETE", policyPath(name)], () => `Backup policy ${name} is removed`),
});
export const verifiedText = ({ verified_age_seconds: age }) => (typeof age === "number" ? `${span(age * 1000)} old` : "none");
export const planText = ({ policies, own_policy, schedule, excepted }) => policies.map((name) => (schedule && name === own_policy ? `${name} (${scheduleText(schedule)})` : name)).join(", ") || (excepted ? "excepted" : "none");
/** Describes what a policy covers, such as `all VMs except scratch`. */
export function coverage({ all, except, vms, volumes, exclude_disks }) {
    const list = (start, names = []) => (names.length ? `${start} ${names.join(", ")}` : "");
    const parts = [all && `all VMs${list(" except", except)}`, list("VMs", vms), list("volumes", volumes)].filter(Boolean);
    return parts.length ? parts.join(" and ") + list(", without disks", exclude_disks) : "nothing";
}
/** Opens the form that changes `old`, or adds a policy. */
async function edit(old) {
    const targets = await allPages("/backup-targets");
    if (!targets.length)
        throw new Refused(0, "There is no backup target", "add one on the Backups page");
    const list = (name, label) => ({ name, label, value: old?.[name]?.join(", "), hint: "names, separated by commas" });
    const names = (text) => String(text ?? "").split(/[\s,]+/).filter(Boolean);
    openDialog({
        title: old ? `Change backup policy ${old.name}` : "Add backup policy", about: "A backup is deleted when none of its policies keeps it.",
        fields: [
            ...(old ? [] : [{ name: "name", label: "Name", required: true, hint: "letters, digits and hyphens" }]),
            { name: "target", label: "Target", kind: "choice", options: targets.map(({ name }) => name), value: old?.target },
            { name: "all", label: "All VMs, including future ones", kind: "check", value: old?.all ?? true },
            list("except", "Except these VMs"), list("vms", "Or only these VMs"), list("volumes", "Volumes"), list("exclude_disks", "Excluded disks"),
            ...scheduleFields(old?.schedule), ...rehearsalFields(old?.rehearse),
        ],
        verb: "Save",
        ...backupChange(({ name = old?.name, target, all, except, vms, volumes, exclude_disks, rehearse, wait_seconds, ...schedule }) => [
            old ? "PUT" : "POST", old ? policyPath(old.name) : "/backup-policies",
            {
                name, target, all, except: names(except), vms: names(vms), volumes: names(volumes), exclude_disks: names(exclude_disks), schedule: readSchedule(schedule),
                rehearse: rehearse ? { every_seconds: Number(rehearse), wait_seconds } : null,
            },
        ], savedText),
    });
}
export const policyCreation = {
    type: "backup-policy", label: "Add backup policy…", role: "admin", run: () => void edit().catch(showError),
};
export const policyActions = [
    { label: "Change…", role: "admin", run: (policy) => void edit(policy).catch(showError) },
    { label: "Remove…", role: "admin", isDangerous: true, run: ({ name }) => removePolicy(name) },
];
