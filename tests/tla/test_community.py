"""The TLA+ community modules, with one small expression for each rule."""

import pytest
from click.testing import CliRunner

from comitia.cli import main
from comitia.tla import ModelValue, SpecError, load
from comitia.tla.errors import CheckerLimitError

TRUE = {
    "Functions": r"""
RestrictValues(<<0, 1, 2>>, LAMBDA y : y \in {0, 2}) = (1 :> 0 @@ 3 :> 2)
RestrictDomain(<<4, 5, 6>>, LAMBDA x : x < 3) = <<4, 5>>
IsRestriction(<<1>>, <<1, 2>>) /\ ~IsRestriction(<<1, 2>>, <<1, 3>>)
Pointwise(<<1, 2>>, <<3, 4, 5>>, +) = <<4, 6>>
Inverse(<<5, 7, 5>>, 1..3, {5})[5] = 1
SumFunction(<<4, 5, 6>>) = 15 /\ SumFunctionOnSet(<<4, 5, 6>>, {1, 2}) = 9
Cardinality(Bijection(1..3, 4..6)) = 6 /\ ~ExistsInjection(1..3, 1..2)
""",
    "FiniteSetsExt": r"""
Choices({{1, 2}, {2, 3}, {5}}) = {{1, 2, 5}, {1, 3, 5}, {2, 3, 5}, {2, 5}}
Choices({}) = {{}}
ChooseUnique({2, 3, 4, 5}, LAMBDA x : x % 3 = 1) = 4
kSubset(2, 1..3) = {{1, 2}, {1, 3}, {2, 3}}
SumSet(0..10) = 55 /\ ProductSet(1..4) = 24 /\ Max({3, 1}) = 3
kSubset(-1, 1..3) = {} /\ FoldSet(\cup, {}, {{1}, {2}}) = {1, 2}
Quantify(1..9, LAMBDA x : x > 4) = 5
""",
    "SequencesExt": r"""
FoldLeft(LAMBDA x, y : <<x, y>>, 0, <<3, 1, 2>>) = << << <<0, 3>>, 1>>, 2>>
FoldRight(LAMBDA x, y : <<x, y>>, <<3, 1, 2>>, 0) = <<3, <<1, <<2, 0>> >> >>
FoldLeftDomain(LAMBDA x, y : x * 10 + y, 0, <<7, 8>>) = 12
Zip(<<1, 3>>, <<2>>) = << <<1, 2>> >>
Interleave(<<1, 3>>, <<2, 4>>) = << <<1>>, <<2>>, <<3>>, <<4>> >>
ReplaceAllSubSeqs(<<2, 2>>, <<1, 1>>, <<1, 1, 1>>) = <<2, 2, 1>>
ReplaceAllSubSeqs(<<4>>, <<>>, <<1, 2>>) = <<4, 1, 4, 2>>
ReplaceFirstSubSeq(<<>>, <<2>>, <<1, 2, 2>>) = <<1, 2>>
IndexFirstSubSeq(<<1>>, <<1, 1>>) = 1
~IsSuffix(<<1, 2, 3>>, <<3>>) /\ IsSuffix(<<3>>, <<1, 3>>) /\ ~IsStrictPrefix(<<1>>, <<1>>)
LongestCommonPrefix({<<1, 2, 3>>, <<1, 2, 4>>}) = <<1, 2>>
Cardinality(SubSeqs(<<1, 2, 3>>)) = 7 /\ Cardinality(AllSubSeqs(<<1, 2, 3, 4>>)) = 16
SetToAllKPermutations({"a", "b"}) = {<<>>, <<"a">>, <<"b">>, <<"a", "b">>, <<"b", "a">>}
RemoveFirst(<<1, 2, 1>>, 1) = <<2, 1>> /\ ReplaceAll(<<1, 2, 1>>, 1, 3) = <<3, 2, 3>>
SeqMod(4, 2) = 2 /\ SeqMod(3, 2) = 1
SelectLastInSeq(<<5, 6, 7>>, LAMBDA x : x < 7) = 2 /\ SelectInSeq(<<5>>, LAMBDA x : x > 5) = 0
~IsSorted(<<1, 2, 2>>, <) /\ IsSorted(<<1, 2, 2>>, <=)
FlattenSeq(<<"a", "b">>) = "ab" /\ ToBag(<<1, 1>>) = <<2>>
LongestCommonPrefix({"lock", "log"}) = "lo" /\ IsPrefix("lo", "log") /\ SubSeq("log", 2, 3) = "og"
ReplaceAllSubSeqs("ee", "o", "fot") = "feet" /\ ReplaceFirstSubSeq("", "o", "foot") = "fot"
SelectInSubSeq(<<7, 8, 7>>, 2, 3, LAMBDA x : x = 7) = 3
ReplaceAt(<<7>>, 2, 8) = <<7>> /\ InsertAt(<<7>>, 2, 8) = <<7, 8>> /\ RemoveAt(<<7>>, 1) = <<>>
""",
    "BagsExt": r"""
FoldBag(LAMBDA found, item : Append(found, item), <<>>, <<1, 2>>) = <<1, 2, 2>>
MapThenFoldBag(+, 0, LAMBDA n : n * n, LAMBDA S : CHOOSE n \in S : TRUE, <<1, 2>>) = 9
BagRemove(BagAdd(<<1>>, 2), 1) = (2 :> 1)
SumBag(<<2, 1, 3>>) = 13 /\ ProductBag(<<2, 1, 1>>) = 6 /\ BagRemoveAll(<<3, 1>>, 2) = <<3>>
""",
    "Relation": r"""
IsStrictlyTotallyOrderedUnder(<, 1..3) /\ ~IsPartiallyOrderedUnder(<, 1..3)
TransitiveClosure([<<x, y>> \in (1..3) \X (1..3) |-> y = x + 1], 1..3)[1, 3]
~IsConnected([<<x, y>> \in (1..3) \X (1..3) |-> y = x + 1], 1..3)
""",
    "Graphs": r"""
Ancestors([node |-> 1..4, edge |-> {<<4, 2>>, <<2, 1>>, <<3, 1>>}], 1) = {2, 3, 4}
Descendants([node |-> 1..4, edge |-> {<<4, 2>>, <<2, 1>>, <<3, 1>>}], 4) = {1, 2}
IsTreeWithRoot([node |-> 1..4, edge |-> {<<4, 2>>, <<2, 1>>, <<3, 1>>}], 1)
Roots([node |-> 1..3, edge |-> {<<1, 2>>}]) = {1, 3}
HasCycle([node |-> 1..2, edge |-> {<<1, 2>>, <<2, 1>>}])
IsDag([node |-> 1..2, edge |-> {<<1, 2>>}])
~AreConnectedIn(2, 1, [node |-> 1..2, edge |-> {<<1, 2>>}])
SimplePath([node |-> 1..2, edge |-> {<<1, 2>>}]) = {<<1>>, <<2>>, <<1, 2>>}
Cardinality(Graphs({1, 2})) = 16
""",
    "UndirectedGraphs": """
ConnectedComponents([node |-> 1..3, edge |-> {{1, 2}}]) = {{1, 2}, {3}}
""",
    "SVG": r"""
SVGElemToString(Text(4, 5, "a < b", <<>>)) = "<text x='4' y='5'>a &lt; b</text>"
SVGElemToString(Group(<<SVGElem("a", [b |-> 3], <<>>, "c")>>, <<>>)) = "<g><a b='3'>c</a></g>"
Circle(1, 2, 3, [r |-> "4"]).attrs = [cx |-> "1", cy |-> "2", r |-> "4"]
NodeOfRingNetwork(10, 10, 5, 1, 4) = [x |-> 10, y |-> 15]
""",
    "IOUtils": """
atoi("-17") = -17 /\\ zeroPadN(42, 5) = "00042"
""",
    "Combinatorics": """
choose(5, 2) = 10 /\\ factorial[4] = 24
""",
    "Quorum": "QuorumSystem(1..2) = {{{1, 2}}, {{1}, {1, 2}}, {{2}, {1, 2}}}",
    "Bitwise": "<<Not(0), Not(4), Not(10), 6 & 3, 6 ^^ 3>> = <<0, 3, 5, 2, 5>>",
    "Json": r'ToJson([b |-> {2, 1}, a |-> TRUE]) = "{\"a\":true,\"b\":[1,2]}"',
    "DyadicRationals": r"""
PrettyPrint(Add(Half(One), Half(Half(One)))) = "3/4" /\ Add(Half(One), Half(One)) = One
""",
    "Statistics": r"""
ChiSquare(<<1, 1>>, <<59, 41>>, "0.05") /\ ~ChiSquare(<<1, 1>>, <<60, 40>>, "0.05")
ChiSquare(<<1, 1, 2>>, <<33, 25, 42>>, "0.05") /\ ~ChiSquare(<<1, 1, 2>>, <<36, 25, 39>>, "0.05")
""",
    "VectorClocks": r"""
~IsCausalOrder(<< <<1, 1>>, <<1, 0>> >>, LAMBDA entry : entry)
CausalOrder(<< <<2>>, <<1>> >>, LAMBDA e : e, LAMBDA e : 1, LAMBDA c : {1}) = << <<1>>, <<2>> >>
""",
    "GraphViz": r"""
Len(DotDiGraph([node |-> {"a"}, edge |-> {<<"a", "a">>}], LAMBDA n : n, LAMBDA e : 1)) = 45
""",
    "Apalache": r"""
ApaFoldSet(+, 0, 1..4) = 10 /\ ApaFoldSeqLeft(-, 9, <<1, 2>>) = 6 /\ Guess({3}) = 3
FunAsSeq(<<7, 8>>, 1, 2) = <<7>> /\ SetAsFun({<<1, 5>>}) = MkSeq(1, LAMBDA i : 5)
Repeat(LAMBDA text, i : Append(text, i), 2, <<>>) := <<1, 2>>
""",
}


@pytest.mark.parametrize("module", TRUE)
def test_what_the_comments_of_a_module_promise_is_true(write, module):
    head = f"EXTENDS Integers, FiniteSets, TLC, Sequences, Bags, {module}\n"
    lines = TRUE[module].strip().splitlines()
    spec = load(write("\n".join(f"V{n} == {text}" for n, text in enumerate(lines)), head=head))
    for number, text in enumerate(lines):
        assert spec.value(f"V{number}") is True, text


def test_values_are_written_as_JSON_and_read_again(write, tmp_path):
    path = tmp_path / "values"
    body = f"""
Wrote == ndJsonSerialize("{path}", <<[a |-> <<1, TRUE>>], {{"b"}}>>)
Read == ndJsonDeserialize("{path}")
Rows == CSVWrite("%s;%2$s", <<1, "x">>, "{path}.csv") /\\ CSVRecords("{path}.csv") = 1
Row == CSVRead(<<"n", "name">>, ";", "{path}.csv")
Lost == JsonDeserialize("{path}.nowhere")
"""
    spec = load(write(body, head="EXTENDS Json, CSV, TLC\n"))
    assert spec.value("Wrote") is True
    assert spec.value("Read") == ({"a": (1, True)}, ("b",))
    assert spec.value("Rows") is True
    assert spec.value("Row") == ({"n": "1", "name": '"x"'},)
    with pytest.raises(SpecError, match="nowhere: No such file"):
        spec.value("Lost")


def test_a_file_is_read_after_the_same_formula_has_written_it(write, tmp_path):
    path = tmp_path / "values"
    path.write_text("[1]")
    body = f'V == JsonSerialize("{path}", <<2>>) /\\ JsonDeserialize("{path}") = <<2>>'
    assert load(write(body, head="EXTENDS Json\n")).value("V") is True


def test_a_specification_runs_programs_only_if_it_is_allowed_to(write, tmp_path):
    body = f'ASSUME IOExec(<<"touch", "{tmp_path}/ran">>).exitValue = 0'
    words = ["check", str(write(body, head="EXTENDS IOUtils\n"))]
    result = CliRunner().invoke(main, words)
    assert (result.exit_code, "--allow-exec" in result.output) == (3, True)
    assert not (tmp_path / "ran").exists()
    assert CliRunner().invoke(main, [*words, "--allow-exec"]).exit_code == 0
    assert (tmp_path / "ran").exists()
    assert CliRunner().invoke(main, words).exit_code == 3


def test_a_program_gets_arguments_and_variables_and_gives_its_output(write):
    body = """
Script == <<"sh", "-c", "echo $A %s; echo %2$s >&2; exit 4">>
Ran == IOEnvExecTemplate([A |-> 1], Script, <<"b", "c">>)
Lost == IOExec(<<"/no/such/program">>)"""
    spec = load(write(body, head="EXTENDS IOUtils\n"), allow_exec=True)
    assert spec.value("Ran") == {"exitValue": 4, "stdout": "1 b\n", "stderr": "c\n"}
    with pytest.raises(SpecError, match="program: No such file"):
        spec.value("Lost")


@pytest.mark.parametrize(
    "text",
    [
        "SVGElemToString(Circle(1, 2, 3, <<>>))",
        "DotDiGraph([node |-> {1}, edge |-> {}], LAMBDA n : n, LAMBDA e : e)",
    ],
)
def test_an_assumption_about_a_text_that_TLC_writes_otherwise_is_not_called_false(write, text):
    with pytest.raises(CheckerLimitError, match="may hold in TLC"):
        load(write(f'ASSUME {text} = "as TLC writes it"', head="EXTENDS SVG, GraphViz\n"))


def test_real_time_is_refused_as_a_limit(write):
    with pytest.raises(CheckerLimitError, match="RealTime ranges over all real numbers"):
        load(write("", head="EXTENDS RealTime\n"))


def test_a_definition_comes_before_one_of_a_module(write):
    write("Max(a, b) == IF a > b THEN a ELSE b", name="Own", head="EXTENDS Integers\n")
    spec = load(write("V == Max(3, 4)", head="EXTENDS Own, SequencesExt\n"))
    assert spec.value("V") == 4
    assert ModelValue("a") == ModelValue("a")
