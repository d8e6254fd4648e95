import { alarmActions, alarmCreations } from "./alarms.js";
import { taskActions, clusterCreations } from "./cluster.js";
import { diskActions, diskCreations } from "./disks.js";
import { hostActions, hostCreations } from "./hosts.js";
import { imageActions, imageCreations } from "./images.js";
import { importCreation } from "./import.js";
import { networkActions, networkCreations } from "./networks.js";
import { newVmFromImage, vmCreations } from "./new-vm.js";
import { peopleCreations } from "./people.js";
import { placementCreations } from "./placement.js";
import { policyCreation } from "./policies.js";
import { poolActions, poolCreations } from "./pools.js";
import { targetCreations } from "./protection.js";
import { vmActions } from "./vms.js";
import { volumeActions, volumeCreations } from "./volumes.js";
export const actions = {
    vm: vmActions,
    volume: volumeActions,
    host: hostActions,
    disk: diskActions,
    pool: poolActions,
    task: taskActions,
    alarm: alarmActions,
    network: networkActions,
    image: [newVmFromImage, ...imageActions],
};
export const creations = [
    ...vmCreations,
    importCreation,
    ...volumeCreations,
    ...poolCreations,
    ...diskCreations,
    ...networkCreations,
    ...placementCreations,
    ...imageCreations,
    ...hostCreations,
    ...peopleCreations,
    ...clusterCreations,
    ...targetCreations,
    ...alarmCreations,
    policyCreation,
];
