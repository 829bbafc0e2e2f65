// One wheel per platform, with the API, the pytest plugin and the `pyralog` command.
// Source: the Python Packaging User Guide, "Binary distribution format".

import { join } from "node:path";
import { license, version } from "../../package.json" with { type: "json" };
import { programName } from "../archive/targets.ts";
import { type Files, type Platform, source, summary, writeZip } from "./platform.ts";

const tags: Readonly<Record<string, string>> = {
  "linux-x64": "manylinux_2_17_x86_64",
  "linux-arm64": "manylinux_2_17_aarch64",
  "linux-x64-musl": "musllinux_1_2_x86_64",
  "linux-arm64-musl": "musllinux_1_2_aarch64",
  "darwin-x64": "macosx_13_0_x86_64",
  "darwin-arm64": "macosx_13_0_arm64",
  "windows-x64": "win_amd64",
};

const metadata = `Metadata-Version: 2.1
Name: pyralog
Version: ${version}
Summary: ${summary}
License: ${license}
Requires-Python: >=3.15
Classifier: Framework :: Pytest
`;

const entryPoints = `[console_scripts]
pyralog = pyralog:_main

[pytest11]
pyralog = pyralog.pytest_plugin
`;

export async function buildWheel(platform: Platform, output: string): Promise<void> {
  const tag = `py3-none-${tags[platform.name]}`;
  const distInfo = `pyralog-${version}.dist-info`;
  const files: Files = {
    "pyralog/__init__.py": source("pypi/__init__.py"),
    "pyralog/pytest_plugin.py": source("pypi/pytest_plugin.py"),
    "pyralog/py.typed": "",
    [`pyralog/${programName(platform.name)}`]: platform.executable,
    [`${distInfo}/LICENSE`]: platform.license,
    [`${distInfo}/NOTICE`]: platform.notice,
    [`${distInfo}/METADATA`]: metadata,
    [`${distInfo}/WHEEL`]: `Wheel-Version: 1.0\nGenerator: pyralog\nRoot-Is-Purelib: false\nTag: ${tag}\n`,
    [`${distInfo}/entry_points.txt`]: entryPoints,
  };
  const rows = Object.entries(files).map(([path, contents]) => {
    const hash = Bun.CryptoHasher.hash("sha256", contents, "base64url");
    return `${path},sha256=${hash},${Buffer.byteLength(contents)}\n`;
  });
  await writeZip(join(output, `pyralog-${version}-${tag}.whl`), {
    ...files,
    [`${distInfo}/RECORD`]: `${rows.join("")}${distInfo}/RECORD,,\n`,
  });
}
