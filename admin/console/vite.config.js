import { readFileSync } from "node:fs";
import { defineConfig } from "vite";

/** Writes licenses.txt for the packages that go into app.js. */
const licenses = {
  name: "licenses",
  generateBundle() {
    const { packages } = JSON.parse(readFileSync("package-lock.json", "utf8"));
    const bundled = Object.entries(packages).filter(([path, { dev }]) => path && !dev);
    const sections = bundled.map(([path, { version }]) => {
      const text = readFileSync(`${path}/LICENSE`, "utf8").trim();
      return `# ${path.replace("node_modules/", "")} ${version}\n\n${text}\n`;
    });
    this.emitFile({ type: "asset", fileName: "licenses.txt", source: sections.join("\n") });
  },
};

/** Writes a catalog of sentences for each language, without those that only the command line says. */
const sentences = {
  name: "sentences",
  generateBundle() {
    const catalog = Object.entries(JSON.parse(readFileSync("../../lib/i18n/sentences.json", "utf8")));
    const shown = catalog.filter(([code]) => !/^(cli|doctor)\./.test(code));
    for (const language of ["en", "zh"]) {
      const source = JSON.stringify(Object.fromEntries(shown.map(([code, texts]) => [code, texts[language]])));
      this.emitFile({ type: "asset", fileName: `sentences.${language}.json`, source });
    }
  },
};

// The files have fixed names, because src/lib.rs embeds them by name.
export default defineConfig({
  base: "/console/",
  plugins: [licenses, sentences],
  build: {
    target: "es2022",
    // The first browsers that have light-dark(), which would otherwise be rewritten.
    cssTarget: ["chrome123", "firefox120", "safari17.5"],
    modulePreload: false,
    rolldownOptions: {
      output: {
        // A tab that stays open through an upgrade loads the new more.js, whose imports must keep their meaning.
        minifyInternalExports: false,
        entryFileNames: "app.js",
        chunkFileNames: "[name].js",
        assetFileNames: "app[extname]",
      },
    },
  },
});
