//! The image of pause containers: a binary that sleeps for ever. As PID 1 of a task whose `pidMode` is `task`, it lets
//! the kernel reap orphaned processes.
//!
//! The binary is assembled here from a few machine instructions, so the image needs no registry.

/// The name of the pause image. Increase the tag whenever the binary changes.
pub(super) const NAME: &str = "berth-pause:2";
/// The path of the binary in the image.
pub(super) const PROGRAM: &str = "/pause";

/// The load address of the binary, which is a multiple of every page size.
const BASE: u64 = 0x0040_0000;
const HEADER_BYTES: u16 = 64;
const SEGMENT_BYTES: u16 = 56;
/// The machine type of x86-64. Source: the ELF specification, `e_machine`.
const X86_64: u16 = 62;
/// The machine type of 64-bit ARM. Source: the ELF specification, `e_machine`.
const AARCH64: u16 = 183;

/// Returns a tar archive with the pause binary, or `None` for an unsupported CPU architecture.
pub(super) fn archive(architecture: &str) -> Option<Vec<u8>> {
    let program = match architecture {
        "x86_64" => program(X86_64, &x86_64()),
        "arm64" => program(AARCH64, &aarch64()),
        _ => return None,
    };
    let mut header = tar::Header::new_ustar();
    header.set_mode(0o755);
    header.set_size(u64::try_from(program.len()).unwrap_or(u64::MAX));
    header.set_cksum();
    let mut archive = tar::Builder::new(Vec::new());
    archive.append_data(&mut header, PROGRAM.trim_start_matches('/'), program.as_slice()).ok()?;
    archive.into_inner().ok()
}

/// The argument of `rt_sigaction`: SIG_IGN, no flags, no restorer, no mask. Children of a process that ignores SIGCHLD
/// do not become zombies.
const IGNORE: [u8; 32] = {
    let mut action = [0; 32];
    action[0] = 1;
    action
};

/// Returns x86-64 code that calls `rt_sigaction(SIGCHLD, IGNORE, NULL, 8)`, and then `pause()` in a loop.
fn x86_64() -> Vec<u8> {
    let mut program = vec![
        0xb8, 0x0d, 0x00, 0x00, 0x00, // mov eax, 13 (rt_sigaction)
        0xbf, 0x11, 0x00, 0x00, 0x00, // mov edi, 17
        0x48, 0x8d, 0x35, 0x13, 0x00, 0x00, 0x00, // lea rsi, [rip + 19]
        0x31, 0xd2, // xor edx, edx (passes NULL as the third argument)
        0x41, 0xba, 0x08, 0x00, 0x00, 0x00, // mov r10d, 8
        0x0f, 0x05, // syscall
        0xb8, 0x22, 0x00, 0x00, 0x00, // mov eax, 34 (selects the `pause` system call)
        0x0f, 0x05, // syscall (makes the system call)
        0xeb, 0xf7, // jmp -9
    ];
    program.extend(IGNORE);
    program
}

/// Returns ARM64 code that ignores SIGCHLD, and then calls `ppoll(NULL, 0, NULL, NULL, 0)` in a loop, because ARM64
/// Linux has no `pause` system call.
fn aarch64() -> Vec<u8> {
    let instructions: [u32; 14] = [
        0xd280_0220, // mov x0, 17 (passes SIGCHLD as the first argument)
        0x1000_01a1, // adr x1, 52
        0xd280_0002, // mov x2, 0
        0xd280_0103, // mov x3, 8
        0xd280_10c8, // mov x8, 134 (selects the `rt_sigaction` system call)
        0xd400_0001, // svc 0
        0xd280_0000, // mov x0, 0
        0xd280_0001, // mov x1, 0
        0xd280_0002, // mov x2, 0
        0xd280_0003, // mov x3, 0
        0xd280_0004, // mov x4, 0
        0xd280_0928, // mov x8, 73 (ppoll)
        0xd400_0001, // svc 0 (makes the system call)
        0x17ff_fff9, // b -28
    ];
    instructions.into_iter().flat_map(u32::to_le_bytes).chain(IGNORE).collect()
}

/// Builds an ELF executable with one segment: the file header, the program header and the instructions.
fn program(machine: u16, instructions: &[u8]) -> Vec<u8> {
    const READ_AND_EXECUTE: u32 = 5;
    let begin = u64::from(HEADER_BYTES) + u64::from(SEGMENT_BYTES);
    let size = begin + u64::try_from(instructions.len()).unwrap_or(0);
    let mut file = vec![0x7f, b'E', b'L', b'F', 2, 1, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    let halves = |values: &[u16]| values.iter().flat_map(|value| value.to_le_bytes()).collect::<Vec<u8>>();
    let words = |values: &[u32]| values.iter().flat_map(|value| value.to_le_bytes()).collect::<Vec<u8>>();
    let longs = |values: &[u64]| values.iter().flat_map(|value| value.to_le_bytes()).collect::<Vec<u8>>();
    // The ELF header: type (executable) and machine; version; entry point, program and section header offsets; flags;
    // header sizes and counts.
    file.extend(halves(&[2, machine]));
    file.extend(words(&[1]));
    file.extend(longs(&[BASE + begin, u64::from(HEADER_BYTES), 0]));
    file.extend(words(&[0]));
    file.extend(halves(&[HEADER_BYTES, SEGMENT_BYTES, 1, 0, 0, 0]));
    // The program header: type (loadable) and permissions; offset, addresses, sizes in the file and in memory,
    // alignment.
    file.extend(words(&[1, READ_AND_EXECUTE]));
    file.extend(longs(&[0, BASE, BASE, size, size, 0x1_0000]));
    file.extend_from_slice(instructions);
    file
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_binary_has_the_size_stated_in_its_headers() {
        for (machine, instructions) in [(X86_64, x86_64()), (AARCH64, aarch64())] {
            let file = program(machine, &instructions);
            let long = |at: usize| u64::from_le_bytes(file[at..at + 8].try_into().unwrap());
            assert_eq!(u16::from_le_bytes([file[18], file[19]]), machine);
            assert_eq!(long(24), BASE + 120, "it begins behind the headers");
            assert_eq!(long(96), u64::try_from(file.len()).unwrap());
            assert_eq!(file[120..], instructions[..]);
        }
    }

    #[cfg(target_arch = "x86_64")]
    #[test]
    fn the_program_runs_until_it_is_killed() {
        use std::os::unix::fs::PermissionsExt as _;
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("pause");
        std::fs::write(&path, program(X86_64, &x86_64())).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
        let mut child = std::process::Command::new(&path).spawn().unwrap();
        // Wait until the process is blocked in `pause` (system call 34). A binary that crashed would never get there.
        let is_paused = || std::fs::read_to_string(format!("/proc/{}/syscall", child.id()));
        let deadline = tokio::time::Instant::now() + Duration::from_secs(10);
        while !is_paused().unwrap().starts_with("34 ") {
            assert!(tokio::time::Instant::now() < deadline, "{:?}", is_paused());
            std::thread::yield_now();
        }
        let ignored = std::fs::read_to_string(format!("/proc/{}/status", child.id())).unwrap();
        let ignored =
            ignored.lines().find_map(|line| line.strip_prefix("SigIgn:")).unwrap().trim().to_owned();
        assert_eq!(u64::from_str_radix(&ignored, 16).unwrap() & (1 << 16), 1 << 16, "SIGCHLD of {ignored}");
        child.kill().unwrap();
        assert_eq!(std::os::unix::process::ExitStatusExt::signal(&child.wait().unwrap()), Some(9));
    }

    #[test]
    fn the_archive_has_the_program_and_nothing_else() {
        let bytes = archive("arm64").unwrap();
        let mut archive = tar::Archive::new(bytes.as_slice());
        let names: Vec<_> =
            archive.entries().unwrap().map(|one| one.unwrap().path().unwrap().into_owned()).collect();
        assert_eq!(names, [std::path::Path::new("pause")]);
        assert!(super::archive("riscv64").is_none());
    }
}
