//! An LRU cache of open segment and index files, shared by a store's readers. Only engine threads
//! use it, so it is safe to hold its lock while opening a file.

const std = @import("std");
const assert = std.debug.assert;
const io_layer = @import("../../os/io.zig");
const limits = @import("../limits.zig");
const stdx = @import("../../os/stdx.zig");

pub const Kind = enum { segment, index };

pub fn FdCacheType(comptime Store: type) type {
    return struct {
        const FdCache = @This();

        pub const Entry = struct {
            kind: Kind = .segment,
            file_id: u32 = 0,
            generation: u32 = 0,
            file: ?io_layer.File = null,
            users: u32 = 0,
            used_last: u64 = 0,
            mapping: ?io_layer.Mapping = null,
        };

        lock: stdx.Mutex = .{},
        clock: u64 = 0,
        entries: [limits.files_cached_max]Entry = @splat(.{}),

        pub fn acquire(store: *Store, kind: Kind, file_id: u32, generation: u32) io_layer.Error!*Entry {
            const cache = &store.fd_cache;
            cache.lock.lock();
            defer cache.lock.unlock();

            cache.clock += 1;
            var victim: ?*Entry = null;
            for (&cache.entries) |*entry| {
                const same = entry.kind == kind and entry.file_id == file_id and
                    entry.generation == generation;
                if (entry.file != null and same) {
                    entry.users += 1;
                    entry.used_last = cache.clock;
                    return entry;
                }
                if (entry.users > 0) continue;
                if (victim == null or entry.used_last < victim.?.used_last) victim = entry;
            }
            // An entry is always free, because each thread holds at most two.
            const entry = victim.?;
            close(store, entry);
            var buffer: Store.PathBuffer = undefined;
            const path = switch (kind) {
                .segment => store.path_of(&buffer, "{d:0>10}.seg", .{file_id}),
                .index => store.path_of(&buffer, "{d:0>10}.index", .{file_id}),
            };
            entry.* = .{
                .kind = kind,
                .file_id = file_id,
                .generation = generation,
                .file = try store.io.open(path, .read),
                .users = 1,
                .used_last = cache.clock,
            };
            return entry;
        }

        pub fn release(store: *Store, entry: *Entry) void {
            store.fd_cache.lock.lock();
            defer store.fd_cache.lock.unlock();

            assert(entry.users > 0);
            entry.users -= 1;
        }

        /// Closes the files of a segment that is being recycled. They must not be in use.
        pub fn forget(store: *Store, file_id: u32) void {
            store.fd_cache.lock.lock();
            defer store.fd_cache.lock.unlock();

            for (&store.fd_cache.entries) |*entry| {
                if (entry.file == null or entry.file_id != file_id) continue;
                assert(entry.users == 0);
                close(store, entry);
            }
        }

        /// Invalidates a replaced index file, so that the next `acquire` opens the new one.
        pub fn expire(store: *Store, file_id: u32) void {
            store.fd_cache.lock.lock();
            defer store.fd_cache.lock.unlock();

            for (&store.fd_cache.entries) |*entry| {
                if (entry.file == null or entry.file_id != file_id or entry.kind != .index) continue;
                entry.generation = 0;
                entry.used_last = 0;
            }
        }

        fn close(store: *Store, entry: *Entry) void {
            if (entry.mapping) |mapping| store.io.unmap(mapping);
            if (entry.file) |file| store.io.close(file);
            entry.* = .{};
        }

        /// Maps a pinned, sealed segment if mmap is enabled. On null, the caller uses `pread`.
        pub fn map(store: *Store, entry: *Entry) io_layer.Error!?io_layer.Mapping {
            if (!store.options.mmap) return null;
            store.lock.lock();
            const segment = store.segments.segments[entry.file_id];
            store.lock.unlock();
            if (segment.state != .sealed) return null;
            store.fd_cache.lock.lock();
            defer store.fd_cache.lock.unlock();

            if (entry.mapping == null) {
                // Reading past the end of an externally truncated file would raise SIGBUS.
                if (try store.io.size(entry.file.?) < segment.used) return null;
                // The file may end after its last frame, or be truncated there later.
                entry.mapping = try store.io.map_read(entry.file.?, segment.used);
            }
            return entry.mapping;
        }

        pub fn close_all(cache: *FdCache, store: *Store) void {
            for (&cache.entries) |*entry| {
                assert(entry.users == 0);
                close(store, entry);
            }
        }
    };
}

comptime {
    std.debug.assert(limits.files_cached_max >= 2 * (limits.readers_max + 2));
}
