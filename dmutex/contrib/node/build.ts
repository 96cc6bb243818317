// Writes dist/index.js, a single file that each bundler and test runner can load. tsc adds the type declarations.
import { rmSync, writeFileSync } from "node:fs";
import { build, type BuildOptions, type Plugin } from "esbuild";

/** A call of require would fail after a user has bundled the package into an ES module. */
const builtins: Plugin = {
  name: "builtins",
  setup(hooks) {
    hooks.onResolve({ filter: /^node:/ }, ({ path }) => ({ path, namespace: "builtin" }));
    hooks.onLoad({ filter: /^/, namespace: "builtin" }, ({ path }) => ({
      contents: `module.exports = process.getBuiltinModule(${JSON.stringify(path)});`,
    }));
  },
};

// Jest loads only CommonJS by default, and webpack cannot parse "using", which is later than ES2024.
const common: BuildOptions = { bundle: true, platform: "node", format: "cjs", target: "es2024" };

const { outputFiles } = await build({ ...common, entryPoints: ["src/thread.ts"], plugins: [builtins], write: false });
const program: Plugin = {
  name: "program",
  setup(hooks) {
    const contents = `export const program = ${JSON.stringify(outputFiles[0].text)};`;
    hooks.onLoad({ filter: /[\\/]program\.ts$/ }, () => ({ contents }));
  },
};

rmSync("dist", { recursive: true, force: true });
await build({ ...common, entryPoints: ["src/index.ts"], plugins: [builtins, program], outfile: "dist/index.js" });
writeFileSync("dist/package.json", '{ "type": "commonjs" }\n');
