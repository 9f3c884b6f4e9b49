/** Text with `code` in backticks. */
export function WithCode({ text }: { text: string }) {
  return <>{text.split(/`([^`]+)`/).map((part, index) => (index % 2 ? <code>{part}</code> : part))}</>;
}

/** The Markdown that runbooks use. Links lead into the manual, which is not served, so they become references. */
export function Markdown({ text }: { text: string }) {
  return (
    <>
      {text.split('\n\n').map((block) => (
        <Block text={block} />
      ))}
    </>
  );
}

function Block({ text }: { text: string }) {
  if (/^( {4}|```)/.test(text)) return <pre>{text.replace(/^( {4}|```.*\n?)/gm, '')}</pre>;
  const plain = text
    .replace(/\[([^\]]+)\]\(([^)#]*)[^)]*\)/g, (_, words, page) => (page ? `${words} (docs/${page})` : words))
    .replace(/(^|\s)(\*{1,2})(\w[^*]*)\2/g, '$1$3');
  const items = listItems(plain);
  if (!items)
    return (
      <p>
        <WithCode text={plain} />
      </p>
    );
  return (
    <ul>
      {items.map((item) => (
        <li>
          <WithCode text={item} />
        </li>
      ))}
    </ul>
  );
}

/** The rows of a table become items too, which fit a phone. */
function listItems(block: string): string[] | undefined {
  if (block.startsWith('|')) {
    const [[heading], , ...rows] = block.split('\n').map((row) => row.slice(2, -2).split(' | '));
    return rows.map((cells) => `${heading}: ${cells.join(' → ')}`);
  }
  return /^(-|1\.) /.test(block) ? block.split(/^(?:-|\d+\.) /m).slice(1) : undefined;
}
