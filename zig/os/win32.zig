//! The part of the Windows API that the engine uses. The library links no C runtime there.
//! Source: the Win32 API reference, under each name.

pub const Handle = isize;
pub const Bool = c_int;
pub const Path = [*:0]const u16;

pub const invalid_handle: Handle = -1;
pub const std_error_handle: i32 = -12;
pub const infinite: u32 = 0xffff_ffff;

pub const access = struct {
    pub const read: u32 = 0x8000_0000;
    pub const write: u32 = 0x4000_0000;
    pub const delete: u32 = 0x1_0000;
};

/// FILE_SHARE_READ, FILE_SHARE_WRITE and FILE_SHARE_DELETE.
pub const share_all: u32 = 7;
pub const attribute_normal: u32 = 0x80;
pub const Disposition = enum(u32) { create_new = 1, open_existing = 3, open_always = 4 };
pub const InformationClass = enum(c_int) { end_of_file = 6, disposition_ex = 21, rename_ex = 22 };
/// MOVEFILE_REPLACE_EXISTING and MOVEFILE_WRITE_THROUGH.
pub const move_replace_durably: u32 = 1 | 8;
/// For `rename_ex`, the low bit replaces the target. For `disposition_ex`, it deletes the file.
pub const with_posix_semantics: u32 = 1 | 2;
/// LOCKFILE_FAIL_IMMEDIATELY and LOCKFILE_EXCLUSIVE_LOCK.
pub const lock_exclusive_now: u32 = 1 | 2;

pub const memory_commit: u32 = 0x1000;
pub const memory_reserve: u32 = 0x2000;
pub const memory_release: u32 = 0x8000;
pub const memory_reset: u32 = 0x8_0000;
pub const page_read_write: u32 = 4;

pub const ErrorCode = enum(u32) {
    file_not_found = 2,
    path_not_found = 3,
    too_many_open_files = 4,
    access_denied = 5,
    no_more_files = 18,
    write_protect = 19,
    sharing_violation = 32,
    lock_violation = 33,
    handle_eof = 38,
    handle_disk_full = 39,
    not_supported = 50,
    file_exists = 80,
    disk_full = 112,
    already_exists = 183,
    directory = 267,
    user_mapped_file = 1224,
    disk_quota_exceeded = 1295,
    _,
};

pub const Overlapped = extern struct {
    internal: [2]usize = .{ 0, 0 },
    position: u64,
    event: Handle = 0,
};

/// WIN32_FIND_DATAW.
pub const FindData = extern struct { skipped: [11]u32, name: [260]u16, short_name: [14]u16 };

/// SYSTEM_TIMEOFDAY_INFORMATION. The bias is how far changes of the clock have moved `boot_time`.
pub const TimeOfDay = extern struct { boot_time: u64, skipped: [3]u64, boot_time_bias: u64, sleep: u64 };
pub const system_time_of_day: u32 = 3;

comptime {
    if (@sizeOf(FindData) != 592 or @sizeOf(TimeOfDay) != 48) @compileError("wrong layout");
}

pub extern "kernel32" fn GetLastError() ErrorCode;
pub extern "kernel32" fn GetStdHandle(which: i32) Handle;
pub extern "kernel32" fn GetCurrentProcessId() u32;
pub extern "kernel32" fn CloseHandle(handle: Handle) Bool;
pub extern "kernel32" fn Sleep(ms: u32) void;

pub extern "kernel32" fn GetFullPathNameW(path: Path, count: u32, out: [*]u16, file_part: usize) u32;
pub extern "kernel32" fn GetFinalPathNameByHandleW(file: Handle, out: [*]u16, count: u32, flags: u32) u32;
pub extern "kernel32" fn CreateFileW(
    path: Path,
    desired_access: u32,
    share: u32,
    security: usize,
    disposition: Disposition,
    attributes: u32,
    template: Handle,
) Handle;
pub extern "kernel32" fn ReadFile(file: Handle, out: [*]u8, size: u32, done: *u32, at: ?*Overlapped) Bool;
pub extern "kernel32" fn WriteFile(file: Handle, bytes: [*]const u8, size: u32, done: *u32, at: ?*Overlapped) Bool;
pub extern "kernel32" fn FlushFileBuffers(file: Handle) Bool;
pub extern "kernel32" fn GetFileSizeEx(file: Handle, out: *u64) Bool;
pub extern "kernel32" fn GetFileTime(file: Handle, created: ?*u64, accessed: ?*u64, written: ?*u64) Bool;
pub extern "kernel32" fn SetFileInformationByHandle(
    file: Handle,
    class: InformationClass,
    information: *const anyopaque,
    size: u32,
) Bool;
pub extern "kernel32" fn LockFileEx(file: Handle, flags: u32, reserved: u32, size: u32, size_high: u32, at: *Overlapped) Bool;
pub extern "kernel32" fn MoveFileExW(from: Path, to: Path, flags: u32) Bool;
pub extern "kernel32" fn DeleteFileW(path: Path) Bool;
pub extern "kernel32" fn CreateDirectoryW(path: Path, security: usize) Bool;
pub extern "kernel32" fn FindFirstFileW(pattern: Path, out: *FindData) Handle;
pub extern "kernel32" fn FindNextFileW(search: Handle, out: *FindData) Bool;
pub extern "kernel32" fn FindClose(search: Handle) Bool;
pub extern "kernel32" fn GetDiskFreeSpaceExW(path: Path, available: *u64, total: *u64, free: ?*u64) Bool;

pub extern "kernel32" fn VirtualAlloc(address: usize, size: usize, kind: u32, protection: u32) ?[*]align(4096) u8;
pub extern "kernel32" fn VirtualFree(address: *anyopaque, size: usize, kind: u32) Bool;

pub extern "kernel32" fn QueryPerformanceCounter(out: *u64) Bool;
pub extern "kernel32" fn QueryPerformanceFrequency(out: *u64) Bool;
pub extern "kernel32" fn GetSystemTimeAsFileTime(out: *u64) void;
pub extern "ntdll" fn NtQuerySystemInformation(class: u32, out: *anyopaque, size: u32, written: ?*u32) i32;
/// RtlGenRandom, which the system exports only under this name.
pub extern "advapi32" fn SystemFunction036(out: [*]u8, size: u32) u8;

pub extern "kernel32" fn AcquireSRWLockExclusive(lock: *usize) void;
pub extern "kernel32" fn ReleaseSRWLockExclusive(lock: *usize) void;
pub extern "kernel32" fn SleepConditionVariableSRW(condition: *usize, lock: *usize, ms: u32, flags: u32) Bool;
pub extern "kernel32" fn WakeConditionVariable(condition: *usize) void;
pub extern "kernel32" fn WakeAllConditionVariable(condition: *usize) void;

/// Converts a FILETIME, which counts 100 ns from the year 1601, to Unix milliseconds.
pub fn unix_ms(file_time: u64) i64 {
    return @as(i64, @intCast(file_time / 10_000)) - 11_644_473_600_000;
}
