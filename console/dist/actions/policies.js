import { Refused, allPages, objectPath } from "../shared/api.js";
import { openDialog, showError } from "../shared/dialog.js";
import { span } from "../shared/format.js";
import { namesField, namesOf, tagsField } from "../shared/names.js";
import { all } from "../shared/store.js";
import { rehearsalFields } from "./rehearsals.js";
import { readSchedule, scheduleFields } from "./schedule.js";
const policyPath = (policy) => objectPath("backup-policies", policy);
const savedText = ({ policy }) => `Backup policy ${policy?.name} is saved`;
const removePolicy = (policy) => openDialog({
    title: `Remove backup policy ${policy.name}?`, about: "Its backups stay until you delete them.", verb: "Remove",
    request: () => ["DELETE", policyPath(policy)],
    done: () => `Backup policy ${policy.name} is removed`,
});
export const verifiedText = ({ verified_age_seconds: age }) => (typeof age === "number" ? `${span(age * 1000)} old` : "none");
export const planText = ({ policies, excepted }) => policies.join(", ") || (excepted ? "excepted" : "none");
/** Describes what a policy covers, such as `all VMs, volumes and images (except VMs scratch)`. */
export function coverage({ all, except, except_volumes, except_images, vms, tags, volumes, images, exclude_disks }) {
    const list = (start, names = []) => (names.length ? `${start} ${names.join(", ")}` : "");
    const exceptions = [list("VMs", except), list("volumes", except_volumes), list("images", except_images)].filter(Boolean).join("; ");
    const everything = all && `all VMs, volumes and images${exceptions && ` (except ${exceptions})`}`;
    const parts = [everything, list("VMs", vms), list("VMs tagged", tags), list("volumes", volumes), list("images", images)].filter(Boolean);
    return parts.length ? parts.join(" and ") + list(", without disks", exclude_disks) : "nothing";
}
/** Opens the form that changes `old`, or adds a policy that starts with `covered`. */
async function edit(old, covered = old ?? { all: true }) {
    const targets = await allPages("/backup-targets");
    if (!targets.length)
        throw new Refused(0, "There is no backup target", "add one on the Backups page");
    const list = (name, label, options) => namesField(name, label, options, covered[name]);
    const disks = all("vm").flatMap((vm) => vm.disks.map((disk) => disk.volume)).sort();
    const isSelective = (values) => !values.all;
    openDialog({
        title: old ? `Change backup policy ${old.name}` : "Add backup policy", about: "A backup is deleted when none of its policies keeps it.",
        fields: [
            ...(old ? [] : [{ name: "name", label: "Name", required: true, isShort: true, hint: "letters, digits and hyphens" }]),
            { name: "target", label: "Target", kind: "choice", options: targets.map(({ name }) => name), value: old?.target },
            { name: "all", label: "All VMs, volumes and images, including future ones", kind: "check", value: covered.all },
            { ...list("except", "Except these VMs", namesOf("vm")), when: (values) => !isSelective(values) },
            { ...list("except_volumes", "Except these volumes", namesOf("volume")), when: (values) => !isSelective(values), isRare: !covered.except_volumes?.length },
            { ...list("except_images", "Except these images", namesOf("image")), when: (values) => !isSelective(values), isRare: !covered.except_images?.length },
            { ...list("vms", "These VMs", namesOf("vm")), when: isSelective },
            { ...tagsField(covered.tags), label: "And the VMs with these tags", when: isSelective },
            { ...list("volumes", "Volumes", namesOf("volume")), isRare: !covered.volumes?.length },
            { ...list("images", "Images and templates", namesOf("image")), isRare: !covered.images?.length },
            { ...list("exclude_disks", "Excluded disks", disks), isRare: !covered.exclude_disks?.length },
            ...scheduleFields(old?.schedule), ...rehearsalFields(old?.rehearse).map((field) => ({ ...field, isRare: !old?.rehearse })),
        ],
        verb: "Save",
        request: ({ name = old?.name, target, all, except, except_volumes, except_images, vms, tags, volumes, images, exclude_disks, rehearse, wait_seconds, ...schedule }) => [
            old ? "PUT" : "POST", old ? policyPath(old) : "/backup-policies",
            {
                name, target, all, except, except_volumes, except_images, vms, tags, volumes, images, exclude_disks, schedule: readSchedule(schedule),
                rehearse: rehearse ? { every_seconds: Number(rehearse), wait_seconds } : null,
            },
            old,
        ],
        done: savedText,
    });
}
export const policyCreation = {
    type: "backup-policy", label: "Add backup policy…", role: "admin", run: () => void edit().catch(showError),
};
export const addPolicyFor = (covered) => void edit(undefined, covered).catch(showError);
export const changePolicy = (policy) => ({ label: `Change policy ${policy.name}…`, role: "admin", run: () => void edit(policy).catch(showError) });
export const policyActions = [
    { label: "Change…", role: "admin", run: (policy) => void edit(policy).catch(showError) },
    { label: "Remove…", role: "admin", isDangerous: true, run: removePolicy },
];
