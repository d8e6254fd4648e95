// The common interface of a VM's screen and its serial console.
export {};
