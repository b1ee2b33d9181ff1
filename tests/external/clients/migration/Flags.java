/** Prints the value that Java has for each system property named `t.…`. */
public class Flags {
    public static void main(String[] arguments) {
        System.getProperties().stringPropertyNames().stream().filter(name -> name.startsWith("t.")).sorted()
            .forEach(name -> System.out.println(name + "=" + System.getProperty(name)));
    }
}
