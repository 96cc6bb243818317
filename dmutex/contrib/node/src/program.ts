/** The script of the standby thread. The build replaces it with the bundled thread.ts, because bundlers lose files. */
export const program: string = `import(${JSON.stringify(new URL("thread.ts", import.meta.url))})`;
