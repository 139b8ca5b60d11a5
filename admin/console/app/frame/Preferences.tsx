import { Choice } from "../components/Fields";
import { language, theme } from "../state/preferences";
import { loadSentences, t } from "../text/sentences";

const chosenLanguage = {
  get value() {
    return language.value;
  },
  set value(wanted) {
    void loadSentences(wanted);
  },
};

export function Preferences() {
  return (
    <div class="preferences">
      <Choice
        label={t("language")}
        model={chosenLanguage}
        options={[
          ["en", "English"],
          ["zh", "中文"],
        ]}
      />
      <Choice
        label={t("theme")}
        model={theme}
        options={["system", "light", "dark"].map((name) => [name, t(`theme.${name}`)])}
      />
    </div>
  );
}
