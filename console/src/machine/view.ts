// The common interface of a VM's screen and its serial console.

export interface View {
  /** Sends text to the guest as keyboard input. The screen needs the guest's keyboard layout, and throws if that lacks a character. */
  type(text: string, layout: string): void;
  /** Sends Ctrl-Alt-Del. Undefined for the serial console. */
  ctrlAltDel?(): void;
  focus(): void;
  close(): void;
}

/** Opens a view. Calls `told` once when it connects and once when it disconnects. */
export type Open = (place: HTMLElement, url: string, told: (isOpen: boolean) => void) => View;
