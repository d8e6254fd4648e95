# Reads the image's file system into memory with one request, and answers SYSLINUX's reads from there.
#
# SeaBIOS reads a virtio disk in pieces of 32 KiB, and spins while it waits for each. On a busy host, that costs more
# CPU time than the rest of the boot. On other buses, or with little memory, SYSLINUX reads through the BIOS.
#
# Sources: Virtio 1.1, sections 2.6, 4.1.4 and 5.2; BIOS Enhanced Disk Drive Services 3; QEMU's docs/specs/fw_cfg.rst.
    .intel_syntax noprefix
    .code16
    .set BOOT, 0x7c00
    .set SYSLINUX, BOOT + 2 * 512       # The third sector has SYSLINUX's boot sector.
    .set DRIVE, BOOT + 3 * 512          # Space for the BIOS's description of the boot drive
    .set USED_RING, BOOT + 4 * 512
    .set CACHE, 64 << 20                # SYSLINUX loads the kernel below this address.
    .set VIRTIO_BLOCK, 0x10421af4
    .set BASE_MEMORY_KIB, 0x413
    .set DISK_VECTOR, 4 * 0x13
    .set PENDING, 0xff
    .set FW_CFG_DMA_PORT, 0x518

# The first sector begins with the file system's parameters, which make.sh keeps. DL is the boot drive.
    .org 90
    xor ax, ax
    mov ds, ax
    mov es, ax
    mov ss, ax
    mov sp, BOOT
    cld
    mov ax, 0x0202                      # Read the second and the third sector.
    mov bx, offset resident
    mov cx, 2
    mov dh, 0
    int 0x13
    mov [boot_drive], dl
    call find_device
    jc 1f
    call clear_memory
    call preload
1:  jmp start_syslinux

# Returns the address of the boot drive's virtio registers in EBP, or the carry flag.
find_device:
    mov si, DRIVE
    mov dword ptr [si], 74
    mov ah, 0x48
    int 0x13
    jc 1f
    mov ax, 0xe801                      # BX: memory above 16 MiB, in units of 64 KiB
    int 0x15
    cmp bx, (CACHE + BYTES - (16 << 20)) >> 16
    jbe 1f
    mov bh, [DRIVE + 48]                # The PCI bus. A disk is alone in its hot-plug port.
    mov bl, 0
    mov di, 0
    mov ax, 0xb10a                      # ECX: the PCI register DI
    int 0x1a
    cmp ecx, VIRTIO_BLOCK
    jne 1f
    mov di, 0x24                        # The upper half of BAR 4
    mov ax, 0xb10a
    int 0x1a
    test ecx, ecx
    jnz 1f
    mov di, 0x20
    mov ax, 0xb10a
    int 0x1a
    mov ebp, ecx
    and bp, ~15                         # This also clears the carry flag.
    ret
1:  stc
    ret

# Lets QEMU zero the memory below the cache, which drops the code that it has translated before a reboot. Otherwise it
# searches that code at each store of the new kernel, and a reboot takes three times as long as the first boot.
clear_memory:
    mov eax, offset read_zeros
    bswap eax
    mov dx, FW_CFG_DMA_PORT
    out dx, eax
    ret

    .macro big_endian value
    .byte \value >> 24, \value >> 16 & 255, \value >> 8 & 255, \value & 255
    .endm
read_zeros:
    big_endian 0xffff000a               # Select and read an item that does not exist.
    big_endian (CACHE-(1<<20))          # The length
    .long 0
    big_endian (1<<20)                  # The address

# Takes the device from the BIOS, fills the cache, and installs `disk_service` in the last KiB of base memory.
preload:
    mov esi, offset register_writes
1:  movzx edi, word ptr [si + 2]
    add edi, ebp
    mov cx, 1
    call copy
    add si, 4
    cmp si, offset register_writes_end
    jb 1b
2:  sti
    hlt
    cmp byte ptr [status], 0            # QEMU pauses a guest at an error, and then retries.
    jne 2b
    cmp byte ptr [USED_RING + 2], 1     # The device writes this index last, where SYSLINUX is loaded next.
    jne 2b
    push dword ptr [DISK_VECTOR]
    pop dword ptr [bios_service]
    dec word ptr [BASE_MEMORY_KIB]
    imul ax, [BASE_MEMORY_KIB], 64
    sub ax, (BOOT + 512) / 16           # In this segment, the copy keeps its offsets.
    mov es, ax
    mov si, offset resident
    mov di, si
    mov cx, 512
    rep movsb
    mov word ptr [DISK_VECTOR], offset disk_service
    mov [DISK_VECTOR + 2], ax
    ret

    .org 510
    .word 0xaa55
resident:

start_syslinux:
    push ds
    pop es
    mov si, SYSLINUX
    mov di, BOOT
    mov cx, 512
    rep movsb
    mov dl, [boot_drive]
    jmp 0:BOOT

# Handles interrupt 0x13.
disk_service:
    cmp dl, cs:[boot_drive]
    jne 1f
    cmp ah, 0x42
    je 2f
    cmp ah, 0x02                        # Linux tries a read by cylinder, but does not need it.
    jne 1f
    stc
    retf 2
1:  jmp dword ptr cs:[bios_service]
2:  pushad                              # DS:SI has the count, the buffer and the first sector.
    imul cx, [si + 2], 256
    movzx eax, word ptr [si + 4]
    movzx edi, word ptr [si + 6]
    shl edi, 4
    add edi, eax
    imul esi, [si + 8], 512
    add esi, CACHE
    call copy
    popad
    xor ah, ah
    retf 2

# Copies CX words from the physical address ESI to EDI.
copy:
    pushad
    push es
    .macro describe segment, address
    mov eax, \address
    mov cs:[\segment + 2], ax
    shr eax, 16
    mov cs:[\segment + 4], al
    mov cs:[\segment + 7], ah
    .endm
    describe segments+16, esi
    describe segments+24, edi
    push cs
    pop es
    mov si, offset segments
    mov ah, 0x87
    int 0x15
    pop es
    popad
    ret

# Pairs of a value and the offset of its register.
register_writes:
    .word 0, 0x14, 3, 0x14              # Reset the device, and announce a driver.
    .word 1, 0x08, 1, 0x0c, 11, 0x14    # The only feature is VERSION_1.
    .word 4, 0x18, descriptors, 0x20, available_ring, 0x28, USED_RING, 0x30, 1, 0x1c
    .word 15, 0x14, 0, 0x3000           # The driver is ready, and notifies the queue.
register_writes_end:

    .balign 16
descriptors:                            # Address (64 bits), length, and the next descriptor with the flags
    .long request, 0, 16, 1 << 16 | 1
    .long CACHE, 0, BYTES, 2 << 16 | 3
    .long status, 0, 1, 2
request:        .quad 0, 0              # Read from sector 0.
available_ring: .word 1, 1, 0           # No interrupt; one request, at descriptor 0
segments:       .quad 0, 0, 0x93000000ffff, 0x93000000ffff, 0, 0
bios_service:   .long 0
boot_drive:     .byte 0
status:         .byte PENDING
    .org 1024
