import { useRef } from 'preact/hooks';
import { Icon } from '../components/icon';
import { ExpressionField, type ExpressionFieldHandle } from './editor/expression-field';
import { addToHistory } from './editor/expression-history';

interface JoinedFieldProps {
  expression: string;
  onRun: (expression: string) => void;
  onRemove: () => void;
}

/** A further expression of a graph. */
export function JoinedField({ expression, onRun, onRemove }: JoinedFieldProps) {
  const field = useRef<ExpressionFieldHandle>(null);
  const text = useRef(expression);
  const submit = (next: string) => {
    if (next) addToHistory(next);
    onRun(next);
  };
  return (
    <div class="ask">
      <ExpressionField
        expression={expression}
        takesFocus={!expression}
        onChange={(next) => (text.current = next)}
        onRun={submit}
        handle={field}
      />
      <button class="run" aria-label="Draw this expression, too" onClick={() => submit(text.current.trim())}>
        Draw
      </button>
      <button class="square" aria-label="Remove this expression from the graph" onClick={onRemove}>
        <Icon name="close" />
      </button>
    </div>
  );
}
