/**
 * Prints each system property whose name starts with `t.`, as the JVM has parsed it.
 *
 * tests/suite/third_party/migration/java_flags.rs compares this with how Corral parses java.env.
 */
public class Flags {
    public static void main(String[] arguments) {
        System.getProperties().stringPropertyNames().stream().filter(name -> name.startsWith("t.")).sorted()
            .forEach(name -> System.out.println(name + "=" + System.getProperty(name)));
    }
}
