// The native library, embedded by the bundler and imported as a file path. package.json maps
// "#native" to the library for each platform.
declare module "#native" {
  const path: string;
  export default path;
}
