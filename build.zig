//! Builds the native library, its tests and the generated ABI files. `releases` must match
//! release/archive/targets.ts.

const std = @import("std");
const builtin = @import("builtin");

comptime {
    const version = @import("build.zig.zon").minimum_zig_version;
    if (!std.mem.eql(u8, builtin.zig_version_string, version)) {
        @compileError("Pyralog needs Zig " ++ version ++ ", this is " ++ builtin.zig_version_string ++
            "; `bun run build` downloads it to .zig/ziglang/zig");
    }
}

const Release = struct {
    /// Directory below zig-out/, also the suffix of the condition that package.json selects by.
    name: []const u8,
    /// glibc 2.17 is Bun's own minimum, and the library must not require a newer one.
    triple: []const u8,
    cpu: []const u8,
};

const releases = [_]Release{
    .{ .name = "linux-x64-gnu", .triple = "x86_64-linux-gnu.2.17", .cpu = "x86_64_v2" },
    .{ .name = "linux-arm64-gnu", .triple = "aarch64-linux-gnu.2.17", .cpu = "baseline" },
    .{ .name = "linux-x64-musl", .triple = "x86_64-linux-musl", .cpu = "x86_64_v2" },
    .{ .name = "linux-arm64-musl", .triple = "aarch64-linux-musl", .cpu = "baseline" },
    .{ .name = "darwin-x64", .triple = "x86_64-macos.13.0", .cpu = "x86_64_v2" },
    .{ .name = "darwin-arm64", .triple = "aarch64-macos.13.0", .cpu = "baseline" },
    .{ .name = "windows-x64", .triple = "x86_64-windows-gnu", .cpu = "x86_64_v2" },
};

fn query_of(release: Release) std.Target.Query {
    return std.Target.Query.parse(.{
        .arch_os_abi = release.triple,
        .cpu_features = release.cpu,
    }) catch @panic("a release target does not parse");
}

/// A native target would link against the machine's own C library, or the SDK of its Xcode.
fn host_query(b: *std.Build) std.Target.Query {
    const host = b.graph.host.result;
    for (releases) |release| {
        const target = b.resolveTargetQuery(query_of(release)).result;
        const is_same_system = target.os.tag == host.os.tag and target.abi.isMusl() == host.abi.isMusl();
        if (is_same_system and target.cpu.arch == host.cpu.arch) return query_of(release);
    }
    return .{};
}

pub fn build(b: *std.Build) void {
    // x86_64_v2 is Bun's own minimum. Faster instructions are selected at run time, so the library
    // is portable between machines.
    const target = b.standardTargetOptions(.{ .default_target = host_query(b) });
    const optimize_choice = b.option(
        std.lang.Optimize,
        "optimize",
        "debug, safe, fast or small (the library and the bench: safe, tests: debug)",
    );
    const optimize = optimize_choice orelse .safe;
    const optimize_tests = optimize_choice orelse .debug;
    const filters = b.option(
        []const []const u8,
        "test-filter",
        "run only the tests whose name contains this text",
    ) orelse &.{};
    const sanitize_thread = b.option(
        bool,
        "sanitize-thread",
        "run the tests under the thread sanitizer",
    ) orelse false;

    const lib = add_library(b, target, optimize);
    const lib_step = b.step("lib", "the library for this machine: zig-out/native");
    lib_step.dependOn(install_library(b, lib, "native"));
    b.getInstallStep().dependOn(lib_step);

    const release_step = b.step("release-libs", "the library for every release target");
    for (releases) |release| {
        const release_lib = add_library(b, b.resolveTargetQuery(query_of(release)), .safe);
        const install = install_library(b, release_lib, release.name);
        b.step(b.fmt("lib-{s}", .{release.name}), "the library for this target alone")
            .dependOn(install);
        release_step.dependOn(install);
    }

    const tests = add_tests(b, "zig/tests.zig", target, optimize_tests, filters);
    tests.root_module.sanitize_thread = sanitize_thread;
    const test_step = b.step("test", "unit tests");
    test_step.dependOn(add_run(b, tests));

    const fuzz = add_tests(b, "zig/fuzz.zig", target, optimize_choice orelse .safe, filters);
    b.step("fuzz", "fuzz tests; a corpus run, or a search with --fuzz=COUNT")
        .dependOn(add_run(b, fuzz));

    add_abi(b);
    add_bench(b, target, optimize);

    const check_step = b.step("check", "formatting, and whether everything compiles");
    check_step.dependOn(&b.addFmt(.{
        .paths = &.{ b.path("build.zig"), b.path("build.zig.zon"), b.path("zig") },
        .check = true,
    }).step);
    check_step.dependOn(&lib.step);
    check_step.dependOn(&tests.step);
}

fn add_module(
    b: *std.Build,
    root: []const u8,
    target: std.Build.ResolvedTarget,
    optimize: std.lang.Optimize,
) *std.Build.Module {
    return b.createModule(.{
        .root_source_file = b.path(root),
        .target = target,
        .optimize = optimize,
        .link_libc = target.result.os.tag != .windows,
    });
}

fn add_library(
    b: *std.Build,
    target: std.Build.ResolvedTarget,
    optimize: std.lang.Optimize,
) *std.Build.Step.Compile {
    const module = add_module(b, "zig/lib.zig", target, optimize);
    module.strip = optimize != .debug;
    return b.addLibrary(.{
        .name = "pyralog",
        .linkage = .dynamic,
        // Zig's own x86-64 backend does not support the vector instructions in crc32c.zig.
        .use_llvm = true,
        .root_module = module,
    });
}

fn install_library(
    b: *std.Build,
    lib: *std.Build.Step.Compile,
    directory: []const u8,
) *std.Build.Step {
    return &b.addInstallArtifact(lib, .{
        .dest_dir = .{ .override = .{ .custom = directory } },
    }).step;
}

fn add_tests(
    b: *std.Build,
    root: []const u8,
    target: std.Build.ResolvedTarget,
    optimize: std.lang.Optimize,
    filters: []const []const u8,
) *std.Build.Step.Compile {
    return b.addTest(.{
        .use_llvm = true,
        .filters = filters,
        .root_module = add_module(b, root, target, optimize),
    });
}

fn add_run(b: *std.Build, tests: *std.Build.Step.Compile) *std.Build.Step {
    const run = b.addRunArtifact(tests);
    // A cached run would print no counts. The tests read the sources below the build root.
    run.has_side_effects = true;
    run.setCwd(b.path("."));
    return &run.step;
}

/// Compiles the C header, whose static assertions verify the struct layouts.
fn add_header_check(b: *std.Build, target: std.Build.ResolvedTarget) *std.Build.Step {
    const module = b.createModule(.{ .target = target, .optimize = .debug, .link_libc = true });
    const source = b.addWriteFiles().add("header.c", "#include \"pyralog.h\"\n");
    module.addIncludePath(b.path("zig/include"));
    module.addCSourceFile(.{
        .file = source,
        .flags = &.{ "-std=c11", "-Wall", "-Wextra", "-Wpedantic", "-Werror" },
    });
    return &b.addObject(.{ .name = "header", .use_llvm = true, .root_module = module }).step;
}

/// `abi` replaces the checked-in files; `abi-output` writes the same two below zig-out/abi, where
/// the freshness check compares them, and compiles the checked-in header.
fn add_abi(b: *std.Build) void {
    const generator = b.addExecutable(.{
        .name = "abi_gen",
        .use_llvm = true,
        .root_module = add_module(b, "zig/abi_gen.zig", b.graph.host, .debug),
    });
    const run = b.addRunArtifact(generator);
    const typescript = run.addOutputFileArg("abi.gen.ts");
    const header = run.addOutputFileArg("pyralog.h");

    const update = b.addUpdateSourceFiles();
    update.addCopyFileToSource(typescript, "src/storage/abi.gen.ts");
    update.addCopyFileToSource(header, "zig/include/pyralog.h");
    b.step("abi", "regenerate src/storage/abi.gen.ts and zig/include/pyralog.h")
        .dependOn(&update.step);

    const output_step = b.step("abi-output", "the generated ABI files below zig-out/abi");
    output_step.dependOn(&b.addInstallFile(typescript, "abi/abi.gen.ts").step);
    output_step.dependOn(&b.addInstallFile(header, "abi/pyralog.h").step);
    output_step.dependOn(add_header_check(b, b.graph.host));
}

fn add_bench(
    b: *std.Build,
    target: std.Build.ResolvedTarget,
    optimize: std.lang.Optimize,
) void {
    const bench = b.addExecutable(.{
        .name = "pyralog_bench",
        .use_llvm = true,
        .root_module = add_module(b, "zig/bench.zig", target, optimize),
    });
    bench.root_module.strip = b.option(
        bool,
        "strip-bench",
        "omit the bench's debug information, which shortens its build",
    );
    // callgrind finds the measured functions by their exported names.
    bench.rdynamic = true;
    const run = b.addRunArtifact(bench);
    run.addPassthruArgs();
    b.step("bench", "engine microbenchmarks: zig build bench [-- NAME...]")
        .dependOn(&run.step);
}
