// The actions on images.
import type { Action, Creation } from "../actions.js";
import { callApi, pathSegment } from "../api.js";
import { openDialog } from "../dialog.js";
import { freedNote } from "../protection.js";
import { cluster, hostName } from "../store.js";
import type { Deleted, Image } from "../types.js";
import { poolField } from "./shared.js";

export const imageActions: Action<Image>[] = [
  {
    label: "Delete…", role: "admin", isDangerous: true,
    run: (image) =>
      openDialog({
        title: `Delete the image ${image.name}?`, verb: "Delete",
        request: () => ["DELETE", `/images/${pathSegment(image.name)}`],
        done: (deleted: Deleted) => freedNote(`Image ${image.name} is deleted`, deleted),
      }),
  },
];

export const imageCreations: Creation[] = [
  {
    type: "image", label: "New image…", role: "admin",
    run: () =>
      openDialog({
        title: "New image",
        fields: [
          { name: "name", label: "Name", required: true, hint: "debian-12, debian-13, ubuntu-2204 and ubuntu-2404 need no URL" },
          { name: "source", label: "URL or file", hint: `a file on ${hostName(cluster.value?.answered_by)}, below paths.allowed of its holdfast.toml` },
          { name: "checksum", label: "Checksum", hint: "sha256:…" }, ...poolField(),
        ],
        verb: "Create", act: async (values) => void (await callApi("POST", "/images", values)),
      }),
  },
];
