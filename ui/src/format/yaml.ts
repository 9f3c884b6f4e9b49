/** Words that YAML takes for something else than a text. */
const NO_TEXT = /^(null|true|false|yes|no|on|off|y|n)$/i;

/** JSON allows these in a text. YAML refuses them, or takes them for line breaks. */
const UNPRINTABLE = /[\x7f-\x9f\u2028\u2029\ufeff\ufffe\uffff]/g;

/** A text as a scalar of YAML. */
export function scalar(text: string): string {
  if (/^[a-z_]\w*$/i.test(text) && !NO_TEXT.test(text)) return text;
  const escape = (character: string) => `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`;
  return JSON.stringify(text).replace(UNPRINTABLE, escape);
}
