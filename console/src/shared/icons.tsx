// Inline SVG icons, in the colour of the surrounding text.
import type { ComponentChildren } from "preact";

const SHAPES: Record<string, ComponentChildren> = {
  ok: <><circle cx="8" cy="8" r="6.2" /><path d="m5.2 8.2 2 2 3.7-4.2" /></>,
  busy: <path d="M8 1.8A6.2 6.2 0 1 1 1.8 8" />,
  warning: <><path d="M8 2.2 14.4 13.6H1.6z" /><path d="M8 6.4v3.2M8 11.6v.1" /></>,
  critical: <><path d="M5.4 1.8h5.2l3.6 3.6v5.2l-3.6 3.6H5.4l-3.6-3.6V5.4z" /><path d="M8 4.8v3.9M8 11v.1" /></>,
  info: <><circle cx="8" cy="8" r="6.2" /><path d="M8 7.4v3.6M8 5v.1" /></>,
  off: <><circle cx="8" cy="8" r="6.2" /><path d="M5.4 8h5.2" /></>,
  unknown: <><circle cx="8" cy="8" r="6.2" stroke-dasharray="2.4 1.6" /><path d="M6.3 6.4a1.8 1.8 0 1 1 2.5 1.7c-.5.2-.8.6-.8 1.1M8 11.3v.1" /></>,
  overview: <path d="M2 8.2 8 2.6l6 5.6M3.6 7v6.4h8.8V7M6.6 13.2V9.6h2.8v3.6" />,
  hosts: <><rect x="2" y="2.4" width="12" height="4.8" rx="1" /><rect x="2" y="8.8" width="12" height="4.8" rx="1" /><path d="M4.6 4.8h.1M4.6 11.2h.1M7.4 4.8h4M7.4 11.2h4" /></>,
  vms: <><rect x="1.8" y="2.6" width="12.4" height="8.4" rx="1" /><path d="M5.4 13.8h5.2M8 11v2.8" /></>,
  volumes: <><ellipse cx="8" cy="3.8" rx="5.6" ry="2" /><path d="M2.4 3.8v8.4c0 1.1 2.5 2 5.6 2s5.6-.9 5.6-2V3.8M2.4 8c0 1.1 2.5 2 5.6 2s5.6-.9 5.6-2" /></>,
  images: <><circle cx="8" cy="8" r="6.2" /><circle cx="8" cy="8" r="1.6" /></>,
  placement: <path d="M2 5h3.5v6H2zM10.5 5H14v6h-3.5zM8 2v12" />,
  networks: <path d="M6 2h4v3.4H6zM2 10.6h4V14H2zM10 10.6h4V14h-4zM8 5.4V8M4 10.6V8h8v2.6" />,
  backups: <><rect x="1.8" y="2.6" width="12.4" height="3.2" rx="1" /><path d="M3 5.8v7.6h10V5.8M6.4 8.6h3.2" /></>,
  bin: <path d="M2.4 4.2h11.2M6 4.2V2.4h4v1.8M3.8 4.2l.6 9.4h7.2l.6-9.4M6.6 7v4M9.4 7v4" />,
  alarms: <path d="M3 11.6c1.2-1.2 1.2-2.4 1.2-4.6a3.8 3.8 0 0 1 7.6 0c0 2.2 0 3.4 1.2 4.6zM6.6 13.6a1.5 1.5 0 0 0 2.8 0" />,
  tasks: <path d="m2 4.2 1.2 1.2L5.4 3M2 11l1.2 1.2 2.2-2.4M7.6 4.6H14M7.6 11.4H14" />,
  events: <><circle cx="8" cy="8" r="6.2" /><path d="M8 4.4V8l2.6 1.6" /></>,
  settings: <><path d="M2 4.6h6M11.6 4.6H14M2 11.4h2.4M8 11.4h6" /><circle cx="9.8" cy="4.6" r="1.8" /><circle cx="6.2" cy="11.4" r="1.8" /></>,
  search: <><circle cx="7" cy="7" r="4.6" /><path d="m10.4 10.4 3.6 3.6" /></>,
  close: <path d="m4 4 8 8M12 4l-8 8" />,
  unfold: <path d="m4.6 6.6 3.4 3.4 3.4-3.4" />,
  edit: <path d="m2.8 13.2.6-3 7.4-7.4 2.4 2.4-7.4 7.4zM9.2 4.4l2.4 2.4" />,
  more: <path d="M3.6 8h.1M8 8h.1M12.4 8h.1" stroke-width="2.4" />,
};

export type Shape = keyof typeof SHAPES;

export const Icon = ({ of }: { of: Shape }) => (
  <svg class={`icon ${of}`} viewBox="0 0 16 16" aria-hidden="true">
    {SHAPES[of]}
  </svg>
);
