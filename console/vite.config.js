import { defineConfig } from "vite";

// The files have fixed names, because src/lib.rs embeds them by name.
export default defineConfig({
  base: "/console/",
  build: {
    target: "es2022",
    modulePreload: false,
    license: { fileName: "licenses.txt" },
    rollupOptions: { output: { entryFileNames: "app.js", assetFileNames: "app[extname]" } },
  },
});
